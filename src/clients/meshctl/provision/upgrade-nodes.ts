// `node upgrade`: installs a newer package on the nodes of a cluster over SSH, one node at a time.
import { oneLine } from '#mesh/base/mesh-error.ts'
import { listOf } from '#model/formats/words.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { conflictError } from '../session/command-error.ts'
import { selectContext, type LocalSession } from '../session/connection.ts'
import { nodeName } from '../session/session.ts'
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
  retryFor,
  settleMs,
  waitForNode,
  type InstallFlags,
  type InstallRun,
} from './node-checks.ts'
import { planUpgrades } from './node-plan.ts'
import { packageFor, packageVersionOf, providePackages } from './package-files.ts'
import { sshConnector } from './ssh-machine.ts'

/**
 * `node upgrade`: upgrades the named machines of the selected cluster, managers first.
 *
 * @throws CommandError at the first problem. A repetition does only what is still missing.
 */
export async function upgradeNodes(
  local: LocalSession,
  names: readonly string[],
  flags: InstallFlags,
  connector: MachineConnector = sshConnector,
): Promise<void> {
  using io = withHeartbeat(local.io)
  const version = packageVersionOf(flags.package ?? [])

  using scope = new DisposableStack()
  const client = scope.use(connector.openCluster(selectContext(local.connection, io.env)))
  const machines = await inspectMachines(
    names.map((name) => scope.use(connector.openLogin(name, io))),
  )
  const nodes = await client.call('GET /nodes')
  const managers = await findManagers(client, nodes, machines)
  const upgrades = planUpgrades(machines, nodes, version)
  for (const machine of upgrades) await requireValidSettings(machine)
  const packages = await providePackages(upgrades, flags.package, io, scope)

  const run: InstallRun = { io, client, flags, version, packages }
  for (const { ssh } of machines) await ssh.grantAccess()
  for (const { ssh, info } of machines.filter((machine) => !upgrades.includes(machine))) {
    ssh.report(`has version ${version} already`)
    // An interrupted run may have left its handover unfinished.
    await waitForNode(run, info?.Swarm.NodeID ?? '', version)
  }
  for (const machine of upgrades) await upgradeNode(run, machine, managers)

  io.out(`${describeVersions(await client.call('GET /nodes'), version)}\n`)
  await printHealth(run)
}

/**
 * Checks that the new daemon will accept the machine's settings. It migrates the saved ones itself.
 *
 * @throws CommandError (conflict) if the machine is given `ingress-engine: node`.
 */
async function requireValidSettings({ name, ssh }: InspectedMachine): Promise<void> {
  using client = ssh.openPrivilegedClient()
  const settings = await client.call('GET /mesh/settings/self')
  const engine = settings.find(
    ({ Name, Source }) => Name === 'ingress-engine' && Source !== 'saved',
  )
  if (engine?.Value !== 'node') return
  throw conflictError(
    `${name} sets ingress-engine to node, which is now called epoll`,
    `write epoll in ${oneLine(engine.Place)} there, restart its meshd, and repeat this command`,
  )
}

async function upgradeNode(
  run: InstallRun,
  machine: InspectedMachine,
  managers: readonly InspectedMachine[],
): Promise<void> {
  const { io, version } = run
  const { ssh, info } = machine
  const isManager = managers.includes(machine)
  await retryFor(io, settleMs, () => requireHealthy(run, 'the cluster'))

  // The key comes from the machine itself, so a worker cannot get it by claiming to be locked.
  const key = isManager ? await ssh.client.call('GET /swarm/unlockkey') : null
  ssh.report(`upgrading to ${version}`)
  await ssh.install(packageFor(machine, run.packages))
  const { Swarm } = await retryFor(io, settleMs, () => ssh.client.call('GET /info'))
  if (key !== null && Swarm.LocalNodeState === 'locked') {
    await ssh.client.call('POST /swarm/unlock', { body: key })
  }

  // An upgraded manager is asked itself, which also shows that its API works again.
  const client = isManager ? ssh.client : run.client
  await waitForNode({ io, client }, info?.Swarm.NodeID ?? '', version)
}

function describeVersions(nodes: readonly ApiNode[], version: string): string {
  const others = nodes.filter(({ Description }) => Description.MeshVersion !== version)
  if (others.length === 0) return `All nodes run meshd ${version}.`
  return `All nodes but ${oneLine(listOf(others.map(nodeName)))} run meshd ${version}.`
}
