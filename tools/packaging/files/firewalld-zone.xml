<?xml version="1.0" encoding="utf-8"?>
<zone target="ACCEPT">
  <short>meshd-bridges</short>
  <description>The bridges of meshd's overlay networks. As in the zone docker, all traffic is accepted here; meshd's own rules isolate the networks.</description>
  <interface name="mb-+"/>
</zone>
