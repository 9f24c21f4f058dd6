# The settings of this node. Every flag of "meshd up" is a key here; see meshd(8).
# Apply a change with: systemctl restart meshd

# The node's name. The default is the host name.
#name: node1

# Labels for placement constraints, as engine.labels.KEY.
#label:
#  - zone=a

# The address to listen on for other nodes, and the address of published ports.
#listen-addr: 0.0.0.0
#publish-addr: 0.0.0.0

#data-dir: /var/lib/meshd
#socket: /run/meshd.sock
#docker-socket: /var/run/docker.sock

# Serve Prometheus metrics, without TLS or authentication.
#metrics-addr: 127.0.0.1:9323

# The default is pretty in the journal and on a terminal, and otherwise json.
#log-format: pretty
#log-level: info
