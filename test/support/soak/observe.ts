// Collects the state of the soak test's cluster, from its API and from its machines.
import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import { join } from 'node:path'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import type { BackupReport } from '#model/responses/backups.ts'
import type { ApiNetwork, ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { runProgram } from '../daemon.ts'
import { SwarmApi } from '../docker/swarm-api.ts'
import { outputOf } from '../meshctl.ts'
import type { SoakClients } from './clients.ts'
import { machineNames } from './cluster.ts'
import type { HealedState, ListedNode, ListedService, MachineContents } from './history.ts'
import type { SoakMachine } from './machine.ts'
import type { SoakOperator } from './operator.ts'
import { probes, servicesOf } from './stacks.ts'

/** Reads the state, still without requests and findings. Rejects if a manager or an engine fails. */
export async function observe(operator: SoakOperator): Promise<HealedState> {
  const manager = await operator.findManager()
  const get = <T>(path: string): Promise<T> => operator.get<T>(manager, path)
  const [apiNodes, apiServices, tasks, networks, configs, volumes, backups, swarm, machines] =
    await Promise.all([
      get<ApiNode[]>('/nodes'),
      get<ApiService[]>('/services?status=true'),
      get<ApiTask[]>('/tasks'),
      get<ApiNetwork[]>('/networks'),
      get<{ Spec: { Name: string } }[]>('/configs'),
      get<VolumeReport[]>('/mesh/volumes'),
      get<BackupReport[]>('/mesh/backups'),
      get<{ RootRotationInProgress: boolean }>('/swarm'),
      Promise.all(operator.cluster.machines.map(contentsOf)),
    ])
  const nodes = apiNodes.map(listNode)
  const services = apiServices.map((service) => listService(service, tasks, apiNodes))

  const values: Record<string, string> = {}
  for (const { name, role, availability } of nodes) {
    values[`role ${name}`] = role
    values[`availability ${name}`] = availability
  }
  for (const { name, version, isStopped } of services) {
    values[`version ${name}`] = version
    values[`state ${name}`] = isStopped ? 'stopped' : 'started'
  }
  for (const { Spec } of apiServices) {
    values[`replicas ${Spec.Name}`] = String(Spec.Mode?.Replicated?.Replicas)
    for (const port of Spec.EndpointSpec?.Ports ?? []) values[`port ${port.PublishedPort}`] = 'open'
  }
  for (const { Name, Isolation } of networks) values[`network ${Name}`] = Isolation ? '' : 'open'
  for (const { Name, Home } of volumes) values[`home ${Name}`] = Home
  for (const { Spec } of configs) values[`config ${Spec.Name}`] = 'exists'

  // The update of a service without tasks goes on with its next tasks.
  const updates = apiServices
    .filter(({ ServiceStatus }) => ServiceStatus?.DesiredTasks !== 0)
    .filter(({ UpdateStatus }) => UpdateStatus?.State?.endsWith('completed') === false)
  const operations = [
    ...updates.map(({ Spec, UpdateStatus }) => `${Spec.Name}: ${JSON.stringify(UpdateStatus)}`),
    ...volumes.flatMap(({ Name, Transfer }) => (Transfer ? `${Name}: ${Transfer.Summary}` : [])),
    ...backups.flatMap(({ Name, Running }) =>
      Running ? `${Name}: ${Running.Action} ${Running.ID} runs` : [],
    ),
    ...(swarm.RootRotationInProgress ? ['the CA is being rotated'] : []),
  ]

  const listed = new Set([...nodes, ...services].map(({ name }) => name))
  const required = [
    ...machineNames,
    ...servicesOf('shop'),
    ...servicesOf('blog'),
    ...servicesOf('news'),
    ...servicesOf('diary'),
  ]
  const networkIds = networks.map(({ Id }) => Id)
  return {
    nodes,
    services,
    missing: required.filter((name) => !listed.has(name)),
    networkIds,
    machines,
    values,
    operations,
    exchanges: [],
    findings: null,
  }
}

/** Adds a request through each node, for each probe whose services are meant to run. */
export async function withExchanges(
  state: HealedState,
  clients: SoakClients,
): Promise<HealedState> {
  const isMeantToRun = (service: string): boolean =>
    service.startsWith('wiki_') || state.services.some((it) => it.name === service && !it.isStopped)
  const sent = probes
    .filter(({ service, caller = service, needs = service }) =>
      [service, caller, needs].every(isMeantToRun),
    )
    .flatMap((probe) => machineNames.map((node) => clients.send(probe, node)))
  return { ...state, exchanges: await Promise.all(sent) }
}

/** Adds the findings of `doctor`. */
export async function withFindings(
  state: HealedState,
  operator: SoakOperator,
): Promise<HealedState> {
  const { out } = await operator.output('doctor --format json')
  const findings = (JSON.parse(out) as DoctorReport).Findings.map((it) => ({
    // A backup or a release that has failed is rightly an error, although no client sees it.
    isError: it.Severity === 'error' && it.Check !== 'backups' && !it.Topic?.startsWith('release/'),
    text: `${it.Check}: ${it.Problem}`,
  }))
  return { ...state, findings }
}

/** Adds the routes that each node has given its ingress, and the routes of a new compilation. */
export async function withRoutes(state: HealedState, operator: SoakOperator): Promise<HealedState> {
  const manager = await operator.findManager()
  const snapshot = join(operator.cluster.dir, 'routes.snap')
  assert.ok(await operator.run(`cluster snapshot save ${snapshot}`), 'no snapshot was saved')
  const compiler = join(import.meta.dirname, 'fresh-routes.ts')
  const fresh = serviceRoutesOf(await outputOf(runProgram(process.execPath, [compiler, snapshot])))
  assert.notEqual(fresh.length, 0, 'the snapshot has no routes')

  const byNode: Record<string, string[]> = {}
  for (const { ID, Description } of await operator.get<ApiNode[]>(manager, '/nodes')) {
    const part = await operator.get<{ Files?: Record<string, string> }>(
      manager,
      `/mesh/debug/nodes/${ID}`,
    )
    byNode[Description.Hostname] = serviceRoutesOf(part.Files?.['routes.json'] ?? '{}')
  }
  return { ...state, routes: { fresh, byNode } }
}

/** A snapshot knows no stand-alone containers, so the routes of the Compose project are left out. */
function serviceRoutesOf(table: string): string[] {
  const { edge } = JSON.parse(table) as { edge?: { http: { name: string }[] } }
  const routes = edge?.http.filter(({ name }) => !name.startsWith('wiki-')) ?? []
  return routes.map((route) => JSON.stringify(route))
}

const listNode = ({ Description, Status, Spec, ManagerStatus }: ApiNode): ListedNode => ({
  name: Description?.Hostname ?? '',
  state: Status.State,
  role: Spec.Role,
  availability: Spec.Availability,
  isReachable: ManagerStatus?.Reachability === 'reachable',
})

function listService(
  { ID, Spec, ServiceStatus }: ApiService,
  tasks: readonly ApiTask[],
  nodes: readonly ApiNode[],
): ListedService {
  const ended = ['complete', 'shutdown', 'failed', 'rejected', 'orphaned', 'remove']
  const variable = Spec.TaskTemplate?.ContainerSpec?.Env?.find((it) => it.startsWith('VERSION='))
  return {
    name: Spec.Name ?? '',
    version: variable?.slice('VERSION='.length) ?? '',
    desiredTasks: Spec.Mode?.ReplicatedJob ? 0 : (ServiceStatus?.DesiredTasks ?? 0),
    isStopped: Spec.Labels?.['mesh.stopped'] === 'true',
    tasks: tasks
      .filter(({ ServiceID, Status }) => ServiceID === ID && !ended.includes(Status.State))
      .map(({ ID: id, NodeID, Status }) => ({
        id,
        node: nodes.find((node) => node.ID === NodeID)?.Description?.Hostname ?? '',
        state: Status.State === 'running' ? 'running' : `${Status.State} ${Status.Err ?? ''}`,
      })),
  }
}

async function contentsOf(machine: SoakMachine): Promise<MachineContents> {
  const body = await new SwarmApi(machine.engine.socket).call('GET', '/containers/json?all=1')
  const listed = JSON.parse(body) as {
    Names: string[]
    State: string
    Labels: Record<string, string>
  }[]
  const containers = listed
    .filter(({ Labels }) => Labels['com.docker.compose.project'] !== 'wiki')
    .map(({ Names, State, Labels }) => ({
      name: Names.join(),
      state: State,
      task: Labels['com.docker.swarm.task.id'] ?? '',
      service: Labels['com.docker.swarm.service.name'] ?? '',
    }))
  const patterns = ['disk/volumes/*/{incoming,transfer.json}', 'tmp/meshd-*']
  return {
    name: machine.name,
    containers,
    devices: machine.engine.interfaces.filter((name) => /^m[bt]-/.test(name)),
    temporaryFiles: globSync(patterns, { cwd: machine.dir }),
  }
}
