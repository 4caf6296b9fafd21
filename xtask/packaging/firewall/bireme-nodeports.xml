<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Bireme NodePorts</short>
  <description>All Services of type NodePort.</description>
  <port protocol="tcp" port="30000-32767"/>
  <port protocol="udp" port="30000-32767"/>
</service>
