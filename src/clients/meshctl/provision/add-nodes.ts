// `node add`: installs meshd on machines over SSH, and creates, extends or upgrades their cluster.
import { mkdtempDisposableSync } from 'node:fs'
import { isIP } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { countOf } from '#model/diagnosis/report.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import { ifGiven, oneOf } from '../flags/value-parsers.ts'
import { CommandError, toCommandError, usageError } from '../session/command-error.ts'
import { openClient, type LocalSession } from '../session/connection.ts'
import type { Session } from '../session/session.ts'
import { printEntryWarnings } from '../swarm/swarm-settings.ts'
import { addEndpoint, chooseClusterContext, createContexts } from './cluster-context.ts'
import { requireHealthy, retryFor, waitForNode } from './node-checks.ts'
import { countNewManagers, planNodes, requireUnlocked, type NamedMachine } from './node-plan.ts'
import { buildPackagesFor, packageFor, packageVersionOf } from './package-files.ts'
import { SshMachine } from './ssh-machine.ts'

export interface AddNodeFlags {
  readonly package?: readonly string[]
  readonly role?: string
  readonly advertiseAddr?: string
  readonly force?: boolean
}

type Machine = NamedMachine & { readonly ssh: SshMachine }

/** What the steps share. `client` leads to a manager, or to the machine that will be the first. */
interface Run extends Session {
  readonly flags: AddNodeFlags
  readonly version: string
  readonly files: readonly string[]
}

/** How long a daemon may take to answer, and the doctor's errors to clear, after a change. */
const settleMs = 45_000

const twoManagersWarning =
  'warning: the cluster has two managers, and needs both; add a third, or run `meshctl node demote NODE`\n'

/**
 * `node add`: installs or upgrades meshd on machines over SSH, and creates or joins their cluster.
 *
 * @throws CommandError at the first problem. A repetition does only what is still missing.
 */
export async function addNodes(
  local: LocalSession,
  names: readonly string[],
  flags: AddNodeFlags,
): Promise<void> {
  const { io } = local
  const role = ifGiven(flags.role, (text) => oneOf('--role', text, ['manager', 'worker']))
  if (isIP(flags.advertiseAddr ?? '') !== 0 && names.length > 1) {
    throw usageError('several machines cannot share an --advertise-addr', 'name an interface')
  }
  const version = packageVersionOf(flags.package ?? [])
  const context = await chooseClusterContext(local)

  using scope = new DisposableStack()
  const machines = await inspectMachines(names.map((name) => scope.use(new SshMachine(name, io))))
  machines.forEach(requireUnlocked)
  const managers = machines.filter(({ info }) => info?.Swarm.ControlAvailable)
  const first = (managers[0] ?? machines[0]) as Machine
  const client = context.isNew ? first.ssh.client : scope.use(openClient(local.connection, io.env))
  const isNewCluster = context.isNew && managers.length === 0
  const nodes = isNewCluster ? [] : await client.call('GET /nodes').catch(explainNoCluster)

  const { installs, upgrades, joins } = planNodes(machines, nodes, version)
  const folder = scope.use(mkdtempDisposableSync(join(tmpdir(), 'meshctl-package-')))
  const files = flags.package ?? (await buildPackagesFor(installs, folder.path, io))
  // Refuses a wrong architecture before the first install.
  for (const machine of installs) packageFor(machine, files)

  const run: Run = { io, client, flags, version, files }
  for (const machine of machines) {
    if (installs.includes(machine) || joins.includes(machine)) continue
    machine.ssh.report(`is a member with version ${version} already, so it gets no package`)
    // An interrupted run may have left its handover unfinished.
    await waitForNode(run, machine.info?.Swarm.NodeID ?? '', version)
  }
  for (const machine of upgrades) await upgradeNode(run, machine)
  for (const machine of joins) await prepareMachine(run, machine, installs.includes(machine))

  if (isNewCluster) await createCluster(run, first)
  const isBesideSwarm = machines.some(({ isInSwarm }) => isInSwarm)
  if (context.isNew) await createContexts(io, context.name, first, isBesideSwarm)
  for (const { ssh } of managers) addEndpoint(io, context.name, ssh)

  const joining = isNewCluster ? joins.slice(1) : joins
  const wanted = countNewManagers((await client.call('GET /info')).Swarm.Managers, joining.length)
  for (const [index, machine] of joining.entries()) {
    const isManager = role === undefined ? index < wanted : role === 'manager'
    await joinCluster(run, machine, isManager).catch(async (error: unknown) => {
      const info = await client.call('GET /info').catch(() => null)
      if (info?.Swarm.Managers === 2) io.err(twoManagersWarning)
      throw error
    })
    if (isManager) addEndpoint(io, context.name, machine.ssh)
  }
  await printResult(run)
}

/**
 * Collects the facts of each machine, and the state of its daemon. It takes one machine at a time,
 * because ssh and sudo may ask questions.
 */
async function inspectMachines(logins: readonly SshMachine[]): Promise<Machine[]> {
  const machines: Machine[] = []
  for (const ssh of logins) {
    const facts = await ssh.inspect()
    const same = machines.find(({ bootId }) => bootId === facts.bootId)
    if (same) throw usageError(`${same.name} and ${ssh.name} are the same machine`)
    if (facts.hasDaemon) await ssh.grantAccess()
    const info = facts.hasDaemon ? await ssh.client.call('GET /info') : null
    ssh.report(info === null ? 'has no meshd yet' : `runs meshd ${info.Mesh.Version}`)
    machines.push({ ...facts, name: ssh.name, info, ssh })
  }
  return machines
}

function explainNoCluster(error: unknown): never {
  const { exitCode, text } = toCommandError(error)
  const hint = 'select a running manager, or create another cluster with --context NEW_NAME'
  throw new CommandError(exitCode, { ...text, hint })
}

async function upgradeNode(run: Run, machine: Machine): Promise<void> {
  const { io, version } = run
  const { ssh, info } = machine
  if (!run.flags.force) await retryFor(io, settleMs, () => requireHealthy(run, 'the cluster'))
  // The key comes from the machine itself, so a worker cannot get it by claiming to be locked.
  const key = info?.Swarm.ControlAvailable && (await ssh.client.call('GET /swarm/unlockkey'))
  ssh.report(`upgrading to ${version}`)
  await ssh.install(packageFor(machine, run.files))
  const { Swarm } = await retryFor(io, settleMs, () => ssh.client.call('GET /info'))
  if (key && Swarm.LocalNodeState === 'locked') {
    await ssh.client.call('POST /swarm/unlock', { body: key })
  }
  // An upgraded manager is asked itself, which also shows that its API works again.
  await waitForNode(key ? { io, client: ssh.client } : run, info?.Swarm.NodeID ?? '', version)
}

async function prepareMachine(run: Run, machine: Machine, needsPackage: boolean): Promise<void> {
  const { ssh } = machine
  if (needsPackage) {
    ssh.report(`installing meshd ${run.version}`)
    await ssh.install(packageFor(machine, run.files))
  }
  if (!machine.hasDaemon) await ssh.grantAccess()
  if (run.flags.force) return
  await requireHealthy({ ...run, client: ssh.client }, ssh.name)
}

async function createCluster(run: Run, { ssh, address }: Machine): Promise<void> {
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

async function joinCluster(run: Run, { ssh }: Machine, isManager: boolean): Promise<void> {
  const { JoinTokens } = await run.client.call('GET /swarm')
  const { NodeID, RemoteManagers } = (await run.client.call('GET /info')).Swarm
  const RemoteAddrs = RemoteManagers.filter((it) => it.NodeID === NodeID).map(({ Addr }) => Addr)
  const JoinToken = isManager ? JoinTokens.Manager : JoinTokens.Worker
  ssh.report(`joining ${RemoteAddrs.join()} as a ${isManager ? 'manager' : 'worker'}`)
  const body = { RemoteAddrs, JoinToken, AdvertiseAddr: run.flags.advertiseAddr }
  await ssh.client.call('POST /swarm/join', { body })
  const { Swarm, Warnings } = await ssh.client.call('GET /info')
  printEntryWarnings(run, Warnings)
  await waitForNode(run, Swarm.NodeID, run.version)
}

async function printResult(run: Run): Promise<void> {
  const { io, client, flags } = run
  const { Nodes, Managers } = (await client.call('GET /info')).Swarm
  const workers = countOf(Nodes - Managers, 'worker')
  io.out(`The cluster has ${countOf(Managers, 'manager')} and ${workers}.\n`)
  if (Nodes >= 3 && Managers < 3) {
    io.out('Three managers would survive the loss of one; see `meshctl node promote`.\n')
  }
  if (flags.force) return
  const warnings = await retryFor(io, settleMs, () => requireHealthy(run, 'the cluster'))
  io.out(`\`meshctl doctor\` finds no error and ${countOf(warnings, 'warning')}.\n`)
}
