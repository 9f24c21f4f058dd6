// Reads the Swarm's Traefik, and passes its ports and names between it and the edge. Each function
// looks at the current state, so it can follow an interruption.
import type { ServiceSpec } from '#model/docker.ts'
import { isSameAlias } from '#model/edge/aliases/alias.ts'
import { aliasesOfService } from '#model/edge/aliases/from-traefik.ts'
import { isShellScript } from '../../traefik-import/deployment.ts'
import type { EdgeFallback } from '#model/edge/settings.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { addCertificates } from '../edge/edge.ts'
import { findTraefik, withProcessFlags, type FoundTraefik } from '../edge-import/find-traefik.ts'
import { planImport, readStatic } from '../edge-import/import-plan.ts'
import { errorsOf } from '../rollout/convergence.ts'
import { nodeName, type Session } from '../session/session.ts'
import { markOf, stoppedSpec, withConfig, withMark } from '../swarm/import-mark.ts'
import type { BothSides } from './plan.ts'
import { copyConfig, removeConfigCopies } from './static-config.ts'
import { hostOf, isReady, networksOf, type SwarmClient } from './swarm.ts'
import {
  hostPortsOf,
  withRestart,
  type TraefikFacts,
  type TraefikPlan,
  type TraefikState,
} from './traefik-plan.ts'
import { isRunning, mayRun } from './volumes.ts'

/**
 * The time that a replaced Traefik container gets for its last requests. It is short, because a
 * stopping Traefik holds its ports but accepts nothing.
 */
const stopSeconds = 1

/** The clients of both sides, and what they reported before the move. */
export interface MoveClients {
  readonly session: Session
  readonly swarm: SwarmClient
  readonly sides: BothSides
}

/** Reads the configuration that a Traefik had before any import. */
export async function readTraefik(
  { session, swarm, sides }: MoveClients,
  id: string,
): Promise<TraefikFacts> {
  const declared = await findTraefik(session, swarm.engine, [id])
  const isScripted =
    isShellScript(declared.args) && (await readStatic(declared, []).catch(() => null)) === null
  const hasMoveBegun = sides.there.services.some((it) => it.ID === id && markOf(it))
  const running = isScripted ? await withProcessFlags(swarm.engine, declared) : declared
  const isProcessGone = isScripted && hasMoveBegun && isShellScript(running.args)
  const found = isProcessGone ? withOnlyPorts(declared) : running

  const { entries } = await readStatic(found, [])
  const hasAliases = sides.here.edge.EntryPoints.some(({ IsInternal }) => IsInternal)
  return { entries, isScripted, imported: await planImport({ ...found, hasAliases }, []) }
}

/**
 * Returns a Traefik with a bare entry point on each of its ports. The flags of a script are not known
 * once a move has stopped its process, and that must not block the way back.
 */
const withOnlyPorts = (traefik: FoundTraefik): FoundTraefik => ({
  ...traefik,
  args: (traefik.ports ?? []).map(
    ({ target, protocol }) => `--entrypoints.${protocol}${target}.address=:${target}/${protocol}`,
  ),
})

const networkNameOf = ({ there }: BothSides, id: string): string | undefined =>
  there.networks.find(({ Id, Driver }) => Id === id && Driver === 'overlay')?.Name

/**
 * Gives the edge Traefik's current certificates.
 *
 * @throws Error if the edge would not run on a node that has Traefik.
 */
export async function prepareEdge({ session }: MoveClients, traefik: TraefikPlan): Promise<void> {
  const { imported, servers, isBehindEdge } = traefik
  await addCertificates(session, imported.certificates)
  const { Nodes } = await session.client.call('POST /mesh/edge', { body: {} })

  const unserved = servers.find((node) => !Nodes.includes(nodeName(node)))
  if (unserved !== undefined && !isBehindEdge) {
    throw new Error(
      `${hostOf(unserved)} runs Traefik, but does not meet the edge's constraints; give it the role and the labels that it has in the Swarm`,
    )
  }
}

/** Lets the edge answer to Traefik's names on the networks that have moved. An existing alias stays as it is. */
export async function addAliases(
  { session: { client }, sides }: MoveClients,
  { spec, imported }: TraefikPlan,
): Promise<void> {
  const { EntryPoints, Aliases: existing = [] } = sides.here.edge
  const networks = await client.call('GET /networks')
  const ports = Object.entries(imported.innerPorts).filter(([name]) =>
    EntryPoints.some(({ Name }) => Name === name),
  )
  const Aliases = aliasesOfService(
    spec,
    (id) => networkNameOf(sides, id),
    Object.fromEntries(ports),
  )
    .filter(({ Network }) =>
      networks.some(({ Name, Scope }) => Name === Network && Scope === 'swarm'),
    )
    .filter((alias) => !existing.some((it) => isSameAlias(it, alias)))
  if (Aliases.length > 0) await client.call('POST /mesh/edge', { body: { Aliases } })
}

/** Gives the edge Traefik's ports, and restarts Traefik behind it. */
export async function moveBehindEdge(clients: MoveClients, traefik: TraefikPlan): Promise<void> {
  const { session, swarm } = clients
  const { id, places, store, behind } = traefik
  const config =
    store.kind === 'config' ? await copyConfig(swarm, store, traefik.options) : undefined
  const spec = config ? withConfig(behind.spec, config) : behind.spec
  const mark = {
    phase: 'behind-edge',
    places,
    added: behind.added,
    ...(config && { config }),
  } as const

  // A node must not pass clients to a Traefik that does not trust it yet.
  const isBehind = markOf(await swarm.get<ApiService>(`/services/${id}`))?.phase === 'behind-edge'
  const body = { Enabled: true, Fallback: traefik.fallback }
  if (!isBehind) await session.client.call('POST /mesh/edge', { body })
  await swarm.update(id, ({ Spec }) => withMark(traefik.spec, withRestart(spec, Spec), mark))
  await awaitRestart(clients, traefik)
  if (isBehind) await session.client.call('POST /mesh/edge', { body })
  session.io.out(`${spec.Name} runs behind the edge\n`)
}

/** Waits until only tasks of Traefik's current spec run. */
export async function awaitRestart(
  clients: MoveClients,
  { id, places }: TraefikState,
): Promise<void> {
  const { swarm, sides } = clients
  const { Spec } = await swarm.get<ApiService>(`/services/${id}`)
  const hosts = sides.there.nodes.filter(isReady).map(hostOf)
  const wanted = Math.max(1, places.filter(({ hostname }) => hosts.includes(hostname)).length)

  await swarm.wait(`${Spec.Name} does not run on its new ports`, async () => {
    const tasks = await swarm.tasksOf(id)
    const live = await stopReplacedTasks(clients, tasks)
    const current = live.filter((it) => isRunning(it) && hasSpec(it, Spec))
    // With start-first, the Swarm tells the old task to stop only some time after the new task runs.
    const hasOldTask = live.some((it) => isReplaced(it) || (isRunning(it) && !current.includes(it)))
    if (!hasOldTask && current.length >= wanted) return []
    return [`${current.length} of ${wanted} tasks run`, ...errorsOf(tasks)]
  })
}

/** Whether a task has the options and the host-mode ports of a spec. */
function hasSpec(task: ApiTask, { TaskTemplate, EndpointSpec }: ServiceSpec): boolean {
  const optionsOf = ({ ContainerSpec: { Args, Env, Configs } }: typeof TaskTemplate) =>
    [Args, Env, Configs?.map(({ ConfigID }) => ConfigID)].join()
  const { PortStatus } = task.Status
  const isInHostMode = (target: number) =>
    EndpointSpec?.Ports?.some((it) => it.TargetPort === target && it.PublishMode === 'host')
  return (
    optionsOf(task.Spec) === optionsOf(TaskTemplate) &&
    hostPortsOf(EndpointSpec).isSubsetOf(hostPortsOf(PortStatus)) &&
    (PortStatus?.Ports ?? []).every(({ TargetPort }) => isInHostMode(TargetPort))
  )
}

const isReplaced = ({ DesiredState }: ApiTask): boolean =>
  DesiredState === 'shutdown' || DesiredState === 'remove'

/** Shortens the stop of replaced tasks on this engine. Returns the tasks that may run on a ready node. */
async function stopReplacedTasks(
  { swarm, sides }: MoveClients,
  tasks: readonly ApiTask[],
): Promise<ApiTask[]> {
  const ready = sides.there.nodes.filter(isReady)
  const live = tasks.filter((it) => mayRun(it) && ready.some(({ ID }) => ID === it.NodeID))
  for (const { Status } of live.filter(isReplaced)) {
    const path = `/containers/${Status.ContainerStatus?.ContainerID}/stop`
    await swarm.post(path, undefined, { t: stopSeconds }).catch(() => null)
  }
  return live
}

/** Changes the edge's fallback, if it has a fallback. */
export async function changeFallback(
  { session: { client } }: MoveClients,
  change: (current: EdgeFallback) => Partial<EdgeFallback>,
): Promise<void> {
  const { Fallback } = await client.call('GET /mesh/edge', { query: { brief: true } })
  if (!Fallback) return
  await client.call('POST /mesh/edge', { body: { Fallback: { ...Fallback, ...change(Fallback) } } })
}

/** Stops Traefik, and gives the edge all its ports. */
export async function retire(
  clients: MoveClients,
  { id, spec, places }: TraefikState,
): Promise<void> {
  const { session, swarm } = clients
  await session.client.call('POST /mesh/edge', { body: { Enabled: true } })
  await swarm.update(id, (current) => stoppedSpec(current, 'moved', places))
  await swarm.wait(`${spec.Name} does not stop`, async () => {
    const live = await stopReplacedTasks(clients, await swarm.tasksOf(id))
    return live.map(({ Status }) => `a task is ${Status.State}`)
  })

  // Until now, the fallback has kept outsiders from Traefik's ports.
  await session.client.call('POST /mesh/edge', { body: { RemovesFallback: true } })
  await removeConfigCopies(swarm)
  session.io.out(`the edge serves every host, and ${spec.Name} is stopped\n`)
}

/** Disables the edge, and restarts Traefik as it was. */
export async function returnPorts(clients: MoveClients, traefik: TraefikState): Promise<void> {
  const { session, swarm, sides } = clients
  const { id, restored, places } = traefik
  await session.client.call('POST /mesh/edge', { body: { Enabled: false } })
  await swarm.update(id, ({ Spec }) =>
    withMark(restored, withRestart(restored, Spec), { phase: 'returning', places }),
  )
  await awaitRestart(clients, traefik)

  const RemovedAliases = networksOf(restored)
    .flatMap((network) => networkNameOf(sides, network) ?? [])
    .map((Network) => ({ Network }))
  await session.client.call('POST /mesh/edge', { body: { RemovesFallback: true, RemovedAliases } })
  await removeConfigCopies(swarm)
  await swarm.restore(id, () => restored)
  session.io.out(`the edge is disabled, and ${restored.Name} runs with its former ports\n`)
}
