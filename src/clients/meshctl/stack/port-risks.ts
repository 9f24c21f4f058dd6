// The risks of a deploy that opens a port or a network which Compose would have kept closed.
import {
  disguisingPortsOf,
  internalPortsOf,
  openedPortsOf,
  unaddressedPortsOf,
  type OpenedPort,
} from '../../compose/stack/opened-ports.ts'
import type { DeployedState, StackPlan } from '../../compose/stack/plan.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import type { NamedRisk } from '../access/risk-texts.ts'
import { withMode } from '../service/binding-risks.ts'
import { bindingRisks, networkOptionRisks } from '../session/engine-risks.ts'
import { dockerUserRisks, readFirewalls } from '../session/reachability.ts'
import type { Session } from '../session/session.ts'

/** Stands for a port whose number the cluster will choose. */
const firstDynamicPort = 30_000

const internalRisk = ({ service, name }: OpenedPort): NamedRisk => ({
  id: `guard:port/${name}:${service}`,
  text: `${service} has only internal networks, so Compose would keep its port ${name} closed, but meshd opens it`,
  remedy: 'remove the port, or publish it on 127.0.0.1',
})

const ipv6Risk = ({ service, name }: OpenedPort): NamedRisk => ({
  id: `guard:ipv6/${name}:${service}`,
  text: `despite enable_ipv6, ${service} would see the IPv6 clients of its port ${name} under IPv4 addresses that many programs take for local ones`,
  remedy:
    'publish the port on 0.0.0.0, or pass the real address with mesh.ingress.PORT.protocol=http or mesh.ingress.PORT.proxy-protocol=v2',
})

/** Finds what internal networks, a rule in `DOCKER-USER` or an engine's settings would fail to close. */
export async function findPortRisks(
  session: Session,
  stack: Stack,
  plan: StackPlan,
  state: DeployedState,
): Promise<NamedRisk[]> {
  const { isSwarmCompatible } = stack
  const ofNetworks = isSwarmCompatible
    ? []
    : [...internalPortsOf(plan, state).map(internalRisk), ...disguisingPortsOf(stack).map(ipv6Risk)]

  // A port in host mode is Docker's, and still passes the chain.
  const ports = openedPortsOf(plan, state)
    .filter(({ port }) => port.PublishMode !== 'host')
    .map(({ port }): [string, number] => [
      `${port.PublishedPort || firstDynamicPort}/${port.Protocol || 'tcp'}`,
      port.TargetPort,
    ])
  const unaddressed = unaddressedPortsOf(plan, state).map(withMode)
  const networks = isSwarmCompatible ? [] : plan.networks.map(({ name }) => name)
  if (ports.length + unaddressed.length + networks.length === 0) return ofNetworks

  const targets = new Map(ports)
  const nodes = await session.client.call('GET /nodes')
  const reaches =
    targets.size === 0 ? [] : await readFirewalls(session, nodes, [...targets.keys()], targets)
  return [
    ...ofNetworks,
    ...dockerUserRisks(reaches),
    ...bindingRisks(nodes, unaddressed),
    ...networkOptionRisks(nodes, networks),
  ]
}
