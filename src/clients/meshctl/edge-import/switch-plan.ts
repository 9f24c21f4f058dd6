// Plans the switch from a Traefik container to the edge, and the way back. It is pure.
import type { ContainerInspectInfo } from 'dockerode'
import { listOf } from '#model/formats/words.ts'
import { aliasesOfContainer } from '#model/edge/aliases/from-traefik.ts'
import type { EdgeSettings, EntryPointSettings, TraefikSwitch } from '#model/edge/settings.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { mergeConcerns, type Concerns, type Plan, type Risk } from '../migration/plan.ts'
import { nodeName } from '../session/session.ts'
import { composeServiceOf } from './compose-edits.ts'
import type { ImportFacts } from './import-facts.ts'
import { storedFormOf } from './import-plan.ts'
import { fitImport, storeSettings, type FittedImport } from './import-settings.ts'
import {
  askSitesAfterReturn,
  awaitSitesAtTraefik,
  compareProxies,
  finishSwitch,
  prepareEdge,
  retireTraefik,
  returnToTraefik,
  type ProxyHandover,
  type SwitchContext,
  type SwitchStep,
} from './switch-steps.ts'
import { checkContainerCallers } from './traefik-callers.ts'
import { findStopObstacles, type TraefikContainer } from './traefik-container.ts'

/** The facts of an import whose Traefik is a container on a known node. */
export interface SwitchFacts extends ImportFacts {
  readonly container: TraefikContainer
  /** The containers that share a network with Traefik. */
  readonly peers: readonly ContainerInspectInfo[]
  readonly node: ApiNode
  /** The known addresses of that node's machine. */
  readonly hostAddresses: readonly string[]
  /** The ready nodes that the edge's constraints select. */
  readonly edgeNodes: readonly ApiNode[]
}

/** A switch in two parts, between which the operator is asked. */
export interface SwitchPlan
  extends Concerns, Pick<FittedImport, 'settings'>, Pick<ProxyHandover, 'aliases'> {
  /** Waits until Traefik serves its sites again, after the handover was undone. */
  readonly awaitTraefik: (context: SwitchContext) => Promise<void>
  /** The steps that leave Traefik as it is. */
  readonly trial: readonly SwitchStep[]
  readonly handover: readonly SwitchStep[]
}

/** The first port for the comparison. It is below the ranges from which Swarm and Linux assign ports. */
const firstTrialPort = 28_080

/** Plans a switch, or the rest of an interrupted switch. */
export function planSwitch(facts: SwitchFacts): SwitchPlan {
  const { imported, edge, container, node } = facts
  const { innerPorts } = imported
  const entryPoints = storedFormOf(imported.settings).EntryPoints
  const aliases = aliasesOfContainer(container.info, container.networks, node.ID, innerPorts)
  const handover: ProxyHandover = {
    container,
    record: recordOf(facts),
    entryPoints,
    innerPorts,
    aliases,
  }

  // Until the operator agrees, an enabled edge keeps its ports.
  const presentPorts = entryPoints.map(
    (entryPoint) =>
      (edge.Enabled && edge.EntryPoints.find(({ Name }) => Name === entryPoint.Name)) || entryPoint,
  )
  const present = {
    Enabled: edge.Enabled,
    EntryPoints: presentPorts,
    ...(edge.Switch ? { Switch: edge.Switch } : { RemovesSwitch: true }),
  }
  const stored = fitImport(facts, presentPorts).settings
  const trial: SwitchStep[] = [storeSettings(imported, stored)]
  if (container.info.State.Running) {
    trial.push(compareProxies(handover, chooseTrial(facts, entryPoints, presentPorts), present))
  }

  const { settings, losses, ...concerns } = fitImport(facts, entryPoints)
  const unread = imported.unreadFiles.map((text): Risk => ({ id: 'option:files', text }))
  const providers = [...(edge.Containers ?? []), ...(settings.Containers ?? [])]
  const isUnlisted = imported.containers && !providers.some(({ Node }) => Node === node.ID)
  const unlisted: Risk = {
    id: 'option:providers.docker',
    text: `the containers on ${nodeName(node)} get no routes, because \`edge update --containers-rm\` has removed that node`,
  }
  const own = {
    obstacles: findObstacles(facts),
    risks: [...losses, ...unread, ...(isUnlisted ? [unlisted] : [])],
    notes: [...imported.notes, ...findClosingPorts(facts)],
  }
  return {
    ...mergeConcerns([concerns, own, ...checkContainerCallers(container, facts.peers, aliases)]),
    settings,
    aliases,
    awaitTraefik: (context) => awaitSitesAtTraefik(context, handover),
    trial,
    handover: [
      prepareEdge(handover, present),
      retireTraefik(handover),
      finishSwitch(handover, settings.ImportDigests),
    ],
  }
}

/** Returns the record of a switch. An earlier run may have cleared the restart policy, and then has recorded it. */
function recordOf({ container, node, edge }: SwitchFacts): TraefikSwitch {
  const { Name = '', MaximumRetryCount = 0 } = container.info.HostConfig.RestartPolicy ?? {}
  const own = { Name: Name || 'no', MaximumRetryCount }
  const ComposeService = composeServiceOf(container)
  return {
    Phase: 'switching',
    Node: node.ID,
    Container: container.name,
    ...(ComposeService && { ComposeService }),
    RestartPolicy: own.Name === 'no' && edge.Switch ? edge.Switch.RestartPolicy : own,
    ...(edge.Switch?.OpenedSites && { OpenedSites: edge.Switch.OpenedSites }),
  }
}

function findObstacles({ container, node, edge: { Switch }, edgeNodes }: SwitchFacts): string[] {
  const { name, info } = container
  const obstacles = findStopObstacles(container)
  if (!info.State.Running && !Switch) {
    obstacles.push(
      `${name} does not run, so its answers cannot be compared; run \`meshctl edge disable\`, and start it`,
    )
  }
  if (Switch && (Switch.Container !== name || Switch.Node !== node.ID)) {
    obstacles.push(
      `the edge has taken the place of another Traefik, ${Switch.Container}; first run \`meshctl edge import --back\` on its machine`,
    )
  }
  if (!edgeNodes.some(({ ID }) => ID === node.ID)) {
    obstacles.push(
      `Traefik's node ${nodeName(node)} does not serve the edge; check \`meshctl node ls\` and the edge's --constraint`,
    )
  }
  return obstacles
}

/** Returns a note for each published port of Traefik that is no entry point of the edge, such as its dashboard's. */
function findClosingPorts({
  container,
  imported: { settings, innerPorts },
}: SwitchFacts): string[] {
  const retained = settings.EntryPoints.map(
    ({ Name, Protocol }) => `${innerPorts[Name]}/${Protocol}`,
  )
  return Object.keys(container.info.HostConfig.PortBindings ?? {})
    .filter((port) => !retained.includes(port))
    .map((port) => `Traefik's port ${port} closes, because the edge has no such entry point`)
}

/** Chooses where the edge answers while Traefik still has its ports. */
function chooseTrial(
  { edge, edgeNodes, node, services, container }: SwitchFacts,
  wanted: readonly EntryPointSettings[],
  present: readonly EntryPointSettings[],
): { node: ApiNode; entryPoints: readonly EntryPointSettings[] } {
  const isBlocked = ({ Port, IsInternal }: EntryPointSettings): boolean =>
    !IsInternal && wanted.some((it) => it.Port === Port)

  // Other nodes may have clients on these ports, so the ports must not move.
  const other =
    edge.Enabled && present.some(isBlocked) && edgeNodes.find(({ ID }) => ID !== node.ID)
  if (other) return { node: other, entryPoints: present }

  const taken = new Set([
    ...[...wanted, ...edge.EntryPoints].map(({ Port }) => Port),
    ...services.flatMap(({ Spec }) => Spec.EndpointSpec?.Ports ?? []).map((it) => it.PublishedPort),
    ...container.neighbours.flatMap(({ Ports }) => Ports ?? []).map((it) => it.PublicPort),
  ])
  let next = firstTrialPort
  const entryPoints = present.map((entryPoint) => {
    if (!isBlocked(entryPoint)) return entryPoint
    while (taken.has(next)) next++
    return { ...entryPoint, Port: next++ }
  })
  return { node, entryPoints }
}

/** Plans the way back from a switch in any phase. */
export function planReturn(
  edge: EdgeSettings,
  record: TraefikSwitch,
  container: TraefikContainer,
): Plan<SwitchContext> {
  const aliases = (edge.Aliases ?? []).filter(({ Names }) => Names.includes(record.Container))
  const innerPorts = aliases[0]?.Ports ?? {}
  const handover = { container, record, entryPoints: edge.EntryPoints, innerPorts, aliases }
  const { OpenedSites = [] } = record
  return {
    steps: [returnToTraefik(handover), askSitesAfterReturn(handover)],
    obstacles: [],
    risks: [],
    notes: [
      'Traefik lacks the routes, guards and certificates that only the edge has got since the switch',
      ...(OpenedSites.length > 0
        ? [`what the switch has opened closes again: ${listOf(OpenedSites)}`]
        : []),
    ],
  }
}
