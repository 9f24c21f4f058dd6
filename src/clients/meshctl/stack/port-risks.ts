// The risks of a deploy that opens a port which Compose would have kept closed.
import { isOlderRelease } from '#mesh/base/version-skew.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import {
  internalPortsOf,
  ipv4WildcardPortsOf,
  openedPortsOf,
  type OpenedPort,
} from '../../compose/stack/opened-ports.ts'
import type { DeployedState, StackPlan } from '../../compose/stack/plan.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import type { NamedRisk } from '../access/risk-texts.ts'
import { dockerUserRisks, readFirewalls } from '../session/reachability.ts'
import type { Session } from '../session/session.ts'

/** Stands for a port whose number the cluster will choose. */
const firstDynamicPort = 30_000

/** Finds the ports that internal networks, a rule in `DOCKER-USER` or a `publish-addr` would fail to close. */
export async function findPortRisks(
  session: Session,
  { isSwarmCompatible }: Stack,
  plan: StackPlan,
  state: DeployedState,
): Promise<NamedRisk[]> {
  const ofNetworks = (isSwarmCompatible ? [] : internalPortsOf(plan, state)).map(
    ({ service, name }): NamedRisk => ({
      id: `guard:port/${name}:${service}`,
      text: `${service} has only internal networks, so Compose would keep its port ${name} closed, but meshd opens it`,
      remedy: 'remove the port, or publish it on 127.0.0.1',
    }),
  )

  // A port in host mode is Docker's, and still passes the chain.
  const ports = openedPortsOf(plan, state)
    .filter(({ port }) => port.PublishMode !== 'host')
    .map(({ port }): [string, number] => [
      `${port.PublishedPort || firstDynamicPort}/${port.Protocol || 'tcp'}`,
      port.TargetPort,
    ])
  const wildcards = ipv4WildcardPortsOf(plan, state)
  if (ports.length + wildcards.length === 0) return ofNetworks

  const targets = new Map(ports)
  const nodes = await session.client.call('GET /nodes')
  const reaches =
    targets.size === 0 ? [] : await readFirewalls(session, nodes, [...targets.keys()], targets)
  return [...ofNetworks, ...dockerUserRisks(reaches), ...publishAddrRisks(wildcards, nodes)]
}

/** A node of 1.2 puts a port with the address `0.0.0.0` on all its IPv4 addresses, despite its `publish-addr`. */
function publishAddrRisks(ports: readonly OpenedPort[], nodes: readonly ApiNode[]): NamedRisk[] {
  const old = nodes.find(
    ({ Description, Mesh }) =>
      isOlderRelease(Description.MeshVersion ?? '', '1.3') &&
      !['::', '0.0.0.0'].includes(Mesh?.PublishAddr ?? '::'),
  )
  if (old === undefined) return []

  const { Hostname, MeshVersion } = old.Description
  return ports.map(({ service, name }) => ({
    id: `guard:publish-addr/${name}:${service}`,
    text: `${Hostname} runs meshd ${MeshVersion}, which would open port ${name} of ${service} beyond its publish-addr`,
    remedy: 'remove the address 0.0.0.0 from the port, or upgrade that node first',
  }))
}
