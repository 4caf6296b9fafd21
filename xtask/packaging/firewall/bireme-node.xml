<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Bireme node</short>
  <description>The node endpoint and the tunnels of the pod network. Open these only to the other nodes.</description>
  <port protocol="tcp" port="10250"/>
  <port protocol="udp" port="4789"/>
  <port protocol="udp" port="51871"/>
</service>
