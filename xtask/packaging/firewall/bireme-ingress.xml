<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Bireme Ingress</short>
  <description>HTTP and HTTPS for Ingresses and Gateways.</description>
  <port protocol="tcp" port="80"/>
  <port protocol="tcp" port="443"/>
</service>
