// `node uninstall`, which undoes `node add`.
import type { NodeSpec } from '#model/docker.ts'
import type { ApiNode, ApiTask } from '#model/responses/objects.ts'
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import { acceptFlagsOf } from '../access/risk-texts.ts'
import { waitForEmptyNode } from '../rollout/wait-drain.ts'
import { nullIfTransient } from '../rollout/wait.ts'
import { CommandError, conflictError, exitCodes, toCommandError } from '../session/command-error.ts'
import { selectContext, type LocalSession } from '../session/connection.ts'
import { defaultContext, type CliContext } from '../session/context-store.ts'
import { confirm, nodeName, printWarnings, type CliIo, type Session } from '../session/session.ts'
import { waitForDrainedVolumes } from '../volume/wait-transfer.ts'
import { removeEndpoints } from './cluster-context.ts'
import { withHeartbeat } from './heartbeat.ts'
import {
  inspectMachines,
  verifyManager,
  type InspectedMachine,
  type MachineConnector,
} from './machine.ts'
import { nodeTimeoutMs, retryFor, settleMs, warnOfTwoManagers } from './node-checks.ts'
import {
  findHomes,
  findPinnedServices,
  findUnmovedData,
  lossOfCluster,
  requireQuorumWithout,
  type Loss,
} from './removal-plan.ts'
import { sshConnector } from './ssh-machine.ts'

export interface UninstallFlags {
  readonly accept?: readonly string[]
  readonly yes?: boolean
}

/** What the steps for one machine share. */
interface MachineRemoval {
  readonly io: CliIo
  readonly flags: UninstallFlags
  readonly machine: InspectedMachine
  /** The client for the machine's own daemon. */
  readonly own: MeshClient
  readonly context: CliContext
  /** The endpoints of the context that lead to the machine. */
  readonly ownEndpoints: readonly string[]
  /** The client for another manager, or null if the context leads to none. */
  readonly manager: MeshClient | null
}

/**
 * Takes machines out of their cluster, one at a time, and purges meshd there.
 *
 * @throws CommandError at the first problem. A repetition does only what is still missing.
 */
export async function uninstallNodes(
  local: LocalSession,
  names: readonly string[],
  flags: UninstallFlags,
  connector: MachineConnector = sshConnector,
): Promise<void> {
  // Ctrl-C must end the command, and not only the wait for a drain.
  using io = withHeartbeat({ ...local.io, watchInterrupt: () => new AbortController().signal })
  using scope = new DisposableStack()
  const logins = names.map((name) => scope.use(connector.openLogin(name, io)))

  for (const machine of await inspectMachines(logins).catch(explainUnreachable)) {
    using clients = new DisposableStack()
    const context = selectContext(local.connection, io.env)
    const open = (endpoint: string) =>
      clients.use(connector.openCluster({ ...context, endpoints: [endpoint] }))
    const endpoints = await surveyEndpoints(context, machine, open)
    const own = clients.use(machine.ssh.openPrivilegedClient())
    await uninstall({ io, flags, machine, own, context, ...endpoints })
  }
}

/** Throws the error of an inspection. If a machine does not answer, it adds how to remove its node anyway. */
function explainUnreachable(error: unknown): never {
  const { exitCode, text } = toCommandError(error)
  if (exitCode !== exitCodes.unreachable) throw error
  const otherwise = 'if the machine is gone for good, run `meshctl node rm NODE`'
  const hint = text.hint ? `${text.hint}; ${otherwise}` : otherwise
  throw new CommandError(exitCode, { ...text, hint })
}

/** Finds the endpoints that lead to the machine, under any name, and a manager that will remain. */
async function surveyEndpoints(
  { endpoints }: CliContext,
  { name, info }: InspectedMachine,
  open: (endpoint: string) => MeshClient,
): Promise<Pick<MachineRemoval, 'ownEndpoints' | 'manager'>> {
  const ownEndpoints = endpoints.filter((it) => it === `ssh://${name}`)
  let manager: MeshClient | null = null
  for (const endpoint of endpoints.filter((it) => !ownEndpoints.includes(it))) {
    const client = open(endpoint)
    const { Swarm } = (await client.call('GET /info').catch(nullIfTransient)) ?? {}
    if (Swarm?.NodeID && Swarm.NodeID === info?.Swarm.NodeID) ownEndpoints.push(endpoint)
    else if (Swarm?.ControlAvailable) manager ??= client
  }
  return { ownEndpoints, manager }
}

async function uninstall(removal: MachineRemoval): Promise<void> {
  const { io, machine, context, ownEndpoints, manager } = removal
  const { ssh, info } = machine
  if (info === null || info.Swarm.LocalNodeState === 'inactive') await removeFormerNode(removal)
  else if (manager === null) await endCluster(removal)
  else await removeMember(removal, { io, client: manager })

  if (machine.hasPackage) {
    ssh.report('purging meshd')
    await ssh.uninstall()
    ssh.report('meshd is removed; Docker, volumes, images and any /var/lib/meshd-backups stay')
  } else if (machine.hasDaemon) {
    ssh.report('meshd is no package there, so stop it and delete its files yourself')
  }
  await removeEndpoints(io, context.name, ownEndpoints)
  if (manager !== null) await warnOfTwoManagers({ io, client: manager })
}

/** Handles a machine that is in no cluster. An interrupted run may have left its node in the list. */
async function removeFormerNode(removal: MachineRemoval): Promise<void> {
  const { io, machine, manager } = removal
  if (machine.hasPackage && !machine.hasDaemon) {
    const what = 'meshd is not fully installed there, and may have the state of a node'
    acceptLosses(removal, [{ id: 'state:node', what, hint: 'install it again' }])
  }

  const hostname = machine.info?.Name ?? machine.hostname
  const node = (await manager?.call('GET /nodes'))?.find(
    ({ Description, Spec, Status }) =>
      Description.Hostname === hostname && Spec.Availability === 'drain' && Status.State === 'down',
  )
  await ask(removal, node)
  if (manager && node) await deleteNode(removal, { io, client: manager }, node)
}

/** Handles a member for which the context has no other manager. Only the last node may leave then. */
async function endCluster(removal: MachineRemoval): Promise<void> {
  const { machine, own, context, ownEndpoints } = removal
  const noManager = conflictError(
    `the selected context reaches no manager besides ${machine.name}`,
    'select its cluster with --context, or add another manager to the context with `meshctl node add USER@HOST`',
  )
  const isSelected = ownEndpoints.length > 0 || context.name === defaultContext.name
  if (!isSelected || !machine.info?.Swarm.ControlAvailable) throw noManager

  const nodes = await own.call('GET /nodes')
  const node = requireNode(machine, nodes)
  if (nodes.length > 1) {
    requireQuorumWithout(node, nodes)
    throw noManager
  }

  acceptLosses(removal, [lossOfCluster])
  await ask(removal, node)
  await own.call('POST /swarm/leave', { query: { force: true } })
}

async function removeMember(removal: MachineRemoval, session: Session): Promise<void> {
  const { io, machine, own, context, ownEndpoints } = removal
  const { client } = session
  const nodes = await client.call('GET /nodes')
  const node = requireNode(machine, nodes)
  const isManager = await verifyManager(client, nodes, machine)
  requireQuorumWithout(node, nodes)
  const [volumes, targets, services, tasks] = await Promise.all([
    client.call('GET /mesh/volumes'),
    client.call('GET /mesh/backup-targets'),
    client.services(),
    client.call('GET /tasks', { query: { filters: { node: [node.ID] } } }),
  ])
  const data = findUnmovedData(node, { volumes, targets, services, tasks })
  acceptLosses(removal, [...data, ...findPinnedServices(node, nodes, services)])
  await ask(removal, node)

  await drain(removal, session, node)
  await waitForEmptyNode(session, node.ID)
  await waitForSuccessors(session, tasks)

  if (isManager) {
    machine.ssh.report('demoting it')
    await changeSpec(session, node, { Role: 'worker' })
  }
  await removeEndpoints(io, context.name, ownEndpoints)

  machine.ssh.report('leaving the cluster')
  // A demoted manager refuses until it has the certificate of a worker.
  await retryFor(io, nodeTimeoutMs, async () => {
    const { LocalNodeState } = (await own.call('GET /info')).Swarm
    if (LocalNodeState !== 'inactive') await own.call('POST /swarm/leave')
  })
  await deleteNode(removal, session, node)
}

function requireNode({ name, info }: InspectedMachine, nodes: readonly ApiNode[]): ApiNode {
  const node = nodes.find(({ ID }) => ID === info?.Swarm.NodeID)
  if (node !== undefined) return node
  throw conflictError(
    `${name} belongs to another cluster, or was removed from a cluster`,
    `select its cluster with --context; if it was removed, run \`meshctl -H ssh://${name} swarm leave\``,
  )
}

/**
 * Prints what the cluster loses with the machine.
 *
 * @throws CommandError (conflict) for the losses that `--accept` does not name.
 */
function acceptLosses({ io, flags, machine }: MachineRemoval, losses: readonly Loss[]): void {
  const open = findUnaccepted(flags, losses)
  if (open.length > 0) {
    const losesData = open.some(({ id }) => !id.startsWith('service:'))
    const hints = new Set(open.map(({ hint }) => hint))
    throw new CommandError(exitCodes.conflict, {
      what: `removing ${machine.name} would ${losesData ? 'lose data' : 'leave a service without a node'}`,
      why: open.map(({ what }) => what).join('; '),
      hint: `${[...hints].join('; ')}; to go on with the loss, add ${acceptFlagsOf(open.map(({ id }) => id))}`,
    })
  }
  for (const { what } of losses) io.err(`warning: ${machine.name}: ${what}\n`)
}

const findUnaccepted = ({ accept = [] }: UninstallFlags, losses: readonly Loss[]): Loss[] =>
  losses.filter(({ id }) => !accept.includes(id))

/** Asks for confirmation. It names the node as the cluster knows it, because a machine can report any id. */
async function ask({ io, flags, machine }: MachineRemoval, node?: ApiNode): Promise<void> {
  if (flags.yes) return
  const member = node
    ? `the node ${nodeName(node)} (${node.Status.Addr}) from the cluster, and `
    : ''
  await confirm({ io }, `Remove ${member}meshd from ${machine.name}?`)
}

const changeSpec = (session: Session, { ID }: ApiNode, change: Partial<NodeSpec>): Promise<void> =>
  retryOutOfSequence(async () => {
    const { Spec, Version } = await session.client.call('GET /nodes/{}', ID)
    const update = { query: { version: Version.Index }, body: { ...Spec, ...change } }
    printWarnings(session, await session.client.call('POST /nodes/{}/update', ID, update))
  })

/** Drains a node. If a volume stays, the drain is undone, so that the volume's service runs again. */
async function drain(removal: MachineRemoval, session: Session, node: ApiNode): Promise<void> {
  const { machine, flags } = removal
  machine.ssh.report(`draining the node ${nodeName(node)}`)
  await changeSpec(session, node, { Availability: 'drain' })
  await waitForDrainedVolumes(session, node.ID)

  const homes = findHomes(node, await session.client.call('GET /mesh/volumes'))
  if (findUnaccepted(flags, homes).length > 0) {
    const { Availability } = node.Spec
    await changeSpec(session, node, { Availability })
    machine.ssh.report(`its availability is ${Availability} again`)
  }
  acceptLosses(removal, homes)
}

/** Warns if the replacements of a drained node's tasks do not start. */
async function waitForSuccessors(
  { io, client }: Session,
  former: readonly ApiTask[],
): Promise<void> {
  const moved = new Set(former.map(({ ServiceID }) => ServiceID))
  await retryFor(io, settleMs, async () => {
    const names = (await client.services())
      .filter(
        ({ ID, ServiceStatus: it }) => moved.has(ID) && it && it.RunningTasks < it.DesiredTasks,
      )
      .map(({ Spec }) => Spec.Name)
    if (names.length === 0) return
    const what = `not all tasks of ${names.join(', ')} run on the other nodes`
    throw new CommandError(exitCodes.notConverged, { what })
  }).catch((error: unknown) => io.err(`warning: ${toCommandError(error).message}\n`))
}

/** Removes a node from the list, once the cluster itself has seen it go. */
async function deleteNode(removal: MachineRemoval, session: Session, node: ApiNode): Promise<void> {
  const { io, client } = session
  await retryFor(io, settleMs, async () => {
    if ((await client.call('GET /nodes/{}', node.ID)).Status.State === 'down') return
    const hint = `check that ${removal.machine.name} is that node, and repeat this command`
    throw conflictError(`${nodeName(node)} is not down`, hint)
  })

  // The API refuses a node with a volume's data, unless it is forced.
  const homes = findHomes(node, await client.call('GET /mesh/volumes'))
  const force = homes.length > 0 && findUnaccepted(removal.flags, homes).length === 0
  const result = await client
    .call('DELETE /nodes/{}', node.ID, { query: { force } })
    .catch((error: unknown) => {
      const { exitCode, text } = toCommandError(error)
      if (exitCode !== exitCodes.conflict) throw error
      const hint = `to remove the node anyway, run \`meshctl node rm --force ${node.ID}\`, and repeat this command`
      throw new CommandError(exitCode, { ...text, hint })
    })
  printWarnings(session, result)
  removal.machine.ssh.report(`removed the node ${nodeName(node)}`)
}
