// `node add`: installs meshd on machines over SSH, and creates or extends their cluster.
import { isIP } from 'node:net'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { oneLine } from '#mesh/base/mesh-error.ts'
import { countOf, listOf } from '#model/formats/words.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import { ifGiven, oneOf } from '../flags/value-parsers.ts'
import {
  CommandError,
  conflictError,
  toCommandError,
  usageError,
} from '../session/command-error.ts'
import { selectContext, type LocalSession } from '../session/connection.ts'
import { confirm, nodeName, type Session } from '../session/session.ts'
import { printEntryWarnings } from '../swarm/swarm-settings.ts'
import { addEndpoint, chooseClusterContext, createContexts } from './cluster-context.ts'
import { withHeartbeat } from './heartbeat.ts'
import {
  findManagers,
  inspectMachines,
  type InspectedMachine,
  type MachineConnector,
} from './machine.ts'
import {
  printHealth,
  requireHealthy,
  waitForNode,
  warnOfTwoManagers,
  type InstallFlags,
  type InstallRun,
} from './node-checks.ts'
import { adviseOnFirewalls, requireOpenFirewall } from './node-firewall.ts'
import {
  countNewManagers,
  findNameClashes,
  describeOutdatedPackage,
  findUnnamedWorkers,
  isNewer,
  planJoins,
} from './node-plan.ts'
import { packageFor, packageVersionOf, providePackages } from './package-files.ts'
import { sshConnector } from './ssh-machine.ts'

export interface AddNodeFlags extends InstallFlags {
  readonly role?: string
  readonly advertiseAddr?: string
  readonly yes?: boolean
}

/** What the steps share. `client` leads to a manager, or to the machine that will be the first. */
interface Run extends InstallRun {
  readonly flags: AddNodeFlags
}

/** The cluster before the first change. It has no nodes if it is yet to be created. */
interface ClusterSurvey {
  readonly nodes: readonly ApiNode[]
  /** The named machines that are its managers. */
  readonly managers: readonly InspectedMachine[]
}

/**
 * `node add`: installs meshd on machines over SSH, and creates or joins their cluster.
 *
 * @throws CommandError at the first problem. A repetition does only what is still missing.
 */
export async function addNodes(
  local: LocalSession,
  names: readonly string[],
  flags: AddNodeFlags,
  connector: MachineConnector = sshConnector,
): Promise<void> {
  using io = withHeartbeat(local.io)
  const role = ifGiven(flags.role, (text) => oneOf('--role', text, ['manager', 'worker']))
  if (isIP(flags.advertiseAddr ?? '') !== 0 && names.length > 1) {
    throw usageError('several machines cannot share an --advertise-addr', 'name an interface')
  }
  const version = packageVersionOf(flags.package ?? [])
  const context = await chooseClusterContext(local)

  using scope = new DisposableStack()
  const machines = await inspectMachines(
    names.map((name) => scope.use(connector.openLogin(name, io))),
  )
  const first = (machines.find(({ info }) => info?.Swarm.ControlAvailable) ??
    machines[0]) as InspectedMachine
  const client = context.isNew
    ? first.ssh.client
    : scope.use(connector.openCluster(selectContext(local.connection, io.env)))
  const { nodes, managers } = context.isNew
    ? await surveyClusterOf(first, machines)
    : await surveySelectedCluster(local, client, machines)

  // Decide, warn and ask before the first change.
  const { installs, joins } = planJoins(machines, nodes, version)
  for (const clash of findNameClashes(joins, nodes)) io.err(`warning: ${oneLine(clash)}\n`)
  const outdated = installs.length > 0 ? describeOutdatedPackage(nodes, version) : null
  if (outdated !== null) io.err(`warning: ${oneLine(outdated)}\n`)
  const isNewCluster = nodes.length === 0
  const joining = isNewCluster ? joins.slice(1) : joins
  if (!isNewCluster) {
    const manager = context.isNew ? scope.use(first.ssh.openPrivilegedClient()) : client
    await requireOpenFirewall(manager, joining)
  }
  const newManagers = chooseManagers(joining, nodes, role)
  if (role === undefined && !flags.yes) {
    await confirmManagers({ io, client }, newManagers, findUnnamedWorkers(machines, nodes))
  }

  const packages = await providePackages(installs, flags.package, io, scope)
  const run: Run = { io, client, flags, version, packages }
  for (const machine of machines.filter((it) => !joins.includes(it))) await keepMember(run, machine)
  for (const machine of joins) await prepareMachine(run, machine, installs.includes(machine))
  for (const { ssh } of joins) await ssh.grantAccess()

  if (isNewCluster) await createCluster(run, first)
  if (context.isNew) await createContexts(io, context.name, first.ssh)
  for (const { ssh } of managers) addEndpoint(io, context.name, ssh)

  if (isNewCluster) await requireOpenFirewall(client, joining)
  for (const machine of joining) {
    const isManager = newManagers.includes(machine)
    await joinCluster(run, machine, isManager).catch(async (error: unknown) => {
      await warnOfTwoManagers(run)
      throw error
    })
    if (isManager) addEndpoint(io, context.name, machine.ssh)
  }
  await printResult(run)
}

/** Reads the cluster of a new context from `first`, if that machine is a manager. */
async function surveyClusterOf(
  first: InspectedMachine,
  machines: readonly InspectedMachine[],
): Promise<ClusterSurvey> {
  if (!first.info?.Swarm.ControlAvailable) return { nodes: [], managers: [] }
  using client = first.ssh.openPrivilegedClient()
  const nodes = await client.call('GET /nodes')
  return { nodes, managers: await findManagers(client, nodes, machines) }
}

/**
 * Reads the cluster that the user has selected.
 *
 * @throws CommandError if it does not answer, or if no other machine can reach it.
 */
async function surveySelectedCluster(
  local: LocalSession,
  client: MeshClient,
  machines: readonly InspectedMachine[],
): Promise<ClusterSurvey> {
  const advice = adviseOnSelection(local, machines)
  const another = 'create another cluster with --context NEW_NAME'
  const nodes = await client.call('GET /nodes').catch((error: unknown) => {
    const { exitCode, text } = toCommandError(error)
    const hint = advice ?? `${text.hint || 'select a running manager'}; or ${another}`
    throw new CommandError(exitCode, { ...text, hint })
  })
  if (machines.some(isInNoCluster) && nodes.every(({ Status }) => isLoopbackIp(Status.Addr))) {
    const what = 'the selected cluster has only loopback addresses, so no machine can join it'
    throw conflictError(what, advice ?? another)
  }
  return { nodes, managers: await findManagers(client, nodes, machines) }
}

const isInNoCluster = ({ info }: InspectedMachine): boolean =>
  info === null || info.Swarm.LocalNodeState === 'inactive'

/** Returns advice if an unusable cluster seems to be selected by a forgotten variable or context. */
function adviseOnSelection(
  { io, connection }: LocalSession,
  machines: readonly InspectedMachine[],
): string | null {
  const { name, endpoints } = selectContext(connection, io.env)
  if (name === '') {
    return connection.host
      ? null
      : 'MESH_HOST selects this cluster; if you mean another, run `unset MESH_HOST`'
  }
  const emptied = new Set(machines.filter(isInNoCluster).map((machine) => `ssh://${machine.name}`))
  if (!endpoints.every((endpoint) => emptied.has(endpoint))) return null
  return `no machine of the context ${name} is in a cluster any more; to start anew, run \`meshctl context rm --force ${name}\` and \`docker context rm --force ${name}\``
}

/** Returns the joining machines that become managers. A new cluster has its first manager by then. */
function chooseManagers(
  joining: readonly InspectedMachine[],
  nodes: readonly ApiNode[],
  role?: string,
): readonly InspectedMachine[] {
  if (role !== undefined) return role === 'manager' ? joining : []
  const count = Math.max(nodes.filter(({ Spec }) => Spec.Role === 'manager').length, 1)
  return joining.slice(0, countNewManagers(count, joining.length))
}

/** Asks before machines get the managers' token, if any of `workers` could be posing as a new machine. */
async function confirmManagers(
  session: Session,
  machines: readonly InspectedMachine[],
  workers: readonly ApiNode[],
): Promise<void> {
  if (machines.length === 0 || workers.length === 0) return
  const known = listOf(workers.map((node) => `${nodeName(node)} (${node.Status.Addr})`))
  session.io.err(
    `A manager gets all secrets. Do not go on if you have named a worker: ${oneLine(known)}.\n`,
  )
  await confirm(session, `Add ${listOf(machines.map(({ name }) => name))} to the managers?`)
}

/** Handles a machine that is in the cluster already. It keeps its version. */
async function keepMember(run: Run, { ssh, info }: InspectedMachine): Promise<void> {
  const version = info?.Mesh.Version ?? ''
  const upgrade = isNewer(run.version, version)
    ? `; \`meshctl node upgrade\` installs ${run.version}`
    : ''
  ssh.report(`is in the cluster already${upgrade}`)
  await ssh.grantAccess()
  // An interrupted run may have ended just after the join.
  await waitForNode(run, info?.Swarm.NodeID ?? '', version)
}

async function prepareMachine(
  run: Run,
  machine: InspectedMachine,
  needsPackage: boolean,
): Promise<void> {
  const { ssh } = machine
  if (needsPackage) {
    ssh.report(`installing meshd ${run.version}`)
    await ssh.install(packageFor(machine, run.packages))
  }
  using client = ssh.openPrivilegedClient()
  await requireHealthy({ ...run, client }, ssh.name)
}

async function createCluster(run: Run, { ssh, address }: InspectedMachine): Promise<void> {
  const { advertiseAddr } = run.flags
  const init = (AdvertiseAddr?: string) =>
    ssh.client.call('POST /swarm/init', { body: { AdvertiseAddr } })
  const id = await init(advertiseAddr).catch((error: unknown) => {
    // The daemon does not choose among several addresses, and ssh has reached this address.
    if (advertiseAddr || refusalOf(error)?.status !== 400 || isLoopbackIp(address)) throw error
    return init(address)
  })
  await waitForNode(run, id, run.version)
  ssh.report(`created the cluster at ${(await ssh.client.call('GET /info')).Swarm.NodeAddr}`)
}

async function joinCluster(run: Run, machine: InspectedMachine, isManager: boolean): Promise<void> {
  const { ssh } = machine
  const { JoinTokens } = await run.client.call('GET /swarm')
  const { NodeID, RemoteManagers } = (await run.client.call('GET /info')).Swarm
  const RemoteAddrs = RemoteManagers.filter((it) => it.NodeID === NodeID).map(({ Addr }) => Addr)
  const JoinToken = isManager ? JoinTokens.Manager : JoinTokens.Worker
  ssh.report(`joining ${RemoteAddrs.join()} as a ${isManager ? 'manager' : 'worker'}`)
  const body = { RemoteAddrs, JoinToken, AdvertiseAddr: run.flags.advertiseAddr }
  await ssh.client.call('POST /swarm/join', { body })
  const { Swarm, WarningCodes } = await ssh.client.call('GET /info')
  printEntryWarnings(run, WarningCodes)
  if (WarningCodes?.some(({ Code }) => Code === 'outbound-only')) {
    run.io.err(`  try: ${await adviseOnFirewalls(run.client, [machine])}\n`)
  }
  await waitForNode(run, Swarm.NodeID, run.version)
}

async function printResult(run: Run): Promise<void> {
  const { io, client } = run
  const { Nodes, Managers } = (await client.call('GET /info')).Swarm
  const workers = countOf(Nodes - Managers, 'worker')
  io.out(`The cluster has ${countOf(Managers, 'manager')} and ${workers}.\n`)
  if (Nodes >= 3 && Managers < 3) {
    io.out('Three managers would survive the loss of one; see `meshctl node promote`.\n')
  }
  await printHealth(run)
}
