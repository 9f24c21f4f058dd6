<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>meshd</short>
  <description>Traffic between the nodes of a meshd cluster, on the default ports. Published ports are not included.</description>
  <port protocol="tcp" port="2377"/>
  <port protocol="tcp" port="4789"/>
  <port protocol="tcp" port="7946"/>
  <port protocol="udp" port="7946"/>
</service>
