<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Bireme API</short>
  <description>The Kubernetes API, for clients and for the other nodes.</description>
  <port protocol="tcp" port="6443"/>
</service>
