<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>meshd</short>
  <description>Traffic between the nodes of a meshd cluster, on the default ports and on those beside a Swarm. Published ports are not included.</description>
  <port protocol="tcp" port="2377-2378"/>
  <port protocol="tcp" port="4789"/>
  <port protocol="tcp" port="7946-7947"/>
  <port protocol="udp" port="7946-7947"/>
</service>
