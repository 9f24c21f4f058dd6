// The rules for overlay networks and the routing of their hosts.
import type { RoutingFault } from '#model/diagnosis/observations.ts'
import { overlayRoutingTable } from '#model/network.ts'
import type { NodeProblem } from './check.ts'

/** Converts a routing fault of the node with the given name to a finding. */
export function routingProblem(
  node: string,
  { kind, network, gateway }: RoutingFault,
): NodeProblem {
  const hint = 'create the network again with another --subnet or --gateway'
  switch (kind) {
    case 'gateway-needed': {
      const what = `the gateway ${gateway} of ${network} is also an address, a router or a name server of the node`
      return { node, severity: 'error', what, hint }
    }
    case 'gateway-on-link': {
      const what = `the gateway ${gateway} of ${network} is in a local subnet, so the node cannot reach a machine with that address`
      return { node, severity: 'warning', what, hint: `if there is one, ${hint}` }
    }
    case 'misrouted':
      return {
        node,
        severity: 'error',
        what: `the packets of ${network} are not routed to its bridge`,
        hint: `look at \`ip rule\`: the rules for table ${overlayRoutingTable} are missing, or another one precedes them; stop the program that deletes them, or give its rule a preference above 80`,
      }
  }
}
