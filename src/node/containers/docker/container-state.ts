// The labels that mark a node's containers, and the translation of Docker's responses about them.
import type { ContainerInfo, ContainerInspectInfo } from 'dockerode'
import type { LogLine } from '#model/container-status.ts'
import type { HostModePort } from '#model/docker.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import {
  lastLineOf,
  type ContainerRequest,
  type ContainerState,
  type ContainerSummary,
} from '../container-engine.ts'
import { defaultHealthRetries, lastHealthOutput } from '../health-log.ts'
import { attachmentsLabel, attachmentsOf, subnetsOf } from './attachments.ts'

/** The cluster and node that a container belongs to. Several daemons may share one engine. */
export interface ContainerOwner {
  readonly cluster: string
  readonly node: string
}

/** The name that the engine gives to an anonymous volume. */
export const anonymousName: RegExp = /^[0-9a-f]{64}$/

const defaultHealthIntervalNs = 30e9

const addressLabel = 'mesh.address'
const neverStarted = '0001-01-01T00:00:00Z'

/** Returns the labels that mark ownership, and that record the address. */
export function ownerLabels(
  owner: ContainerOwner,
  request: ContainerRequest,
  address: string | undefined,
): Record<string, string> {
  return {
    'mesh.cluster': owner.cluster,
    'mesh.node': owner.node,
    'mesh.task': request.taskId,
    // The image may have the label too, so it is always set.
    [addressLabel]: address ?? '',
  }
}

/** The label of a container that checks a backup. Its value is the node's id. */
export const backupCheckLabel = 'mesh.backup-check'

/**
 * Returns the labels of a container that checks a backup. It inherits the labels of a service's image,
 * which a releaser may have built, so these labels keep it from passing for a task or getting a route.
 */
export const backupCheckLabels = ({ node }: ContainerOwner): Record<string, string> => ({
  [backupCheckLabel]: node,
  'mesh.cluster': '',
  'mesh.task': '',
  [attachmentsLabel]: '[]',
  'traefik.enable': 'false',
})

/** Name of the node's task network. Daemons that share an engine have one each. */
export const bridgeNameOf = ({ node }: Pick<ContainerOwner, 'node'>): string =>
  `meshd-${node.slice(0, 12)}`

/** The name of the second task network, over which tasks with only internal networks reply. */
export const replyBridgeNameOf = (owner: Pick<ContainerOwner, 'node'>): string =>
  `${bridgeNameOf(owner)}-internal`

/** Returns a container's address on the task network. Most with other networks have none. */
export const allocatedAddress = (labels: Readonly<Record<string, string>>): string | undefined =>
  labels[addressLabel] || undefined

/** Returns the values of a Docker `label` filter that selects the owner's containers. */
export const ownerFilter = ({ cluster, node }: ContainerOwner): string[] => [
  `mesh.cluster=${cluster}`,
  `mesh.node=${node}`,
]

/** Whether a container, as listed or inspected, is a task of this owner. */
export function isOwnedBy(
  info: ContainerInfo | ContainerInspectInfo,
  { cluster, node }: ContainerOwner,
): boolean {
  const labels = ('Config' in info ? info.Config.Labels : info.Labels) ?? {}
  return (
    labels['mesh.cluster'] === cluster &&
    labels['mesh.node'] === node &&
    hasTaskName(labels, 'Config' in info ? [info.Name] : info.Names)
  )
}

/**
 * Whether a container has the name of the task in its labels. `docker commit` copies a task's
 * labels into the image, and from there into the operator's containers, which must be left alone.
 */
export function hasTaskName(
  labels: Readonly<Record<string, string>>,
  names: readonly string[],
): boolean {
  const name = labels['com.docker.swarm.task.name']
  return name === undefined || names.includes(`/${name}`)
}

/**
 * Converts the response of `GET /containers/{id}/json`.
 *
 * @param wasHealthy - A check has passed, which the engine's short log may no longer have.
 */
export function stateOf(
  info: ContainerInspectInfo,
  lastLine: string | null,
  wasHealthy = false,
): ContainerState {
  const { State } = info
  const health = checkedHealthOf(info, wasHealthy)
  const imageVolumes = imageVolumesOf(info)
  const hasExited = State.Status === 'exited' || State.Status === 'dead'
  return {
    id: info.Id,
    taskId: info.Config.Labels?.['mesh.task'] ?? '',
    revision: revisionOf(State.Status, health, info.NetworkSettings.Networks),
    running: State.Running,
    ...(State.Paused && { paused: true }),
    ...(State.StartedAt !== neverStarted && { startedAt: State.StartedAt }),
    started: State.StartedAt !== neverStarted,
    pid: State.Pid,
    exitCode: hasExited ? State.ExitCode : null,
    isOutOfMemory: State.OOMKilled,
    ...(info.HostConfig.Memory && { memoryLimitBytes: info.HostConfig.Memory }),
    ...(State.Running && addressOf(info) === null && { isDisconnected: true }),
    ...(State.Running && info.HostConfig.NetworkMode !== 'host' && { subnets: subnetsOf(info) }),
    health,
    address: (State.Running && addressOf(info)) || null,
    ...(health === 'unhealthy' && lastHealthOutput(State.Health?.Log)),
    ...timedOutCheckOf(info),
    ...(State.Running && hostPortsOf(info)),
    ...(imageVolumes.length > 0 && { imageVolumes }),
    ...(lastLine !== null && { lastLine }),
  }
}

/** The paths at which the engine has mounted an anonymous volume, because the image has a `VOLUME` that the spec lacks. */
export function imageVolumesOf({
  Mounts,
  HostConfig,
}: Pick<ContainerInspectInfo, 'Mounts' | 'HostConfig'>): string[] {
  const declared = (HostConfig.Mounts ?? []).map(({ Target }) => cleanPath(Target))
  return (Mounts ?? [])
    .filter(({ Name = '', RW }) => RW && anonymousName.test(Name))
    .map(({ Destination }) => Destination)
    .filter((path) => !declared.includes(cleanPath(path)))
    .toSorted()
}

/** Converts an entry of `GET /containers/json`, which has the health only in its status text. */
export function summaryOf(info: ContainerInfo): ContainerSummary {
  const health = /\((?:health: )?(starting|healthy|unhealthy)\)/.exec(info.Status)?.[1]
  const isLive = info.State === 'running' || info.State === 'paused'
  const written = (isLive ? (info.Mounts ?? []) : []).filter(({ RW }) => RW)
  const serviceId = info.Labels['com.docker.swarm.service.id']
  return {
    id: info.Id,
    taskId: info.Labels['mesh.task'] ?? '',
    ...(serviceId && { replica: { serviceId, slot: Number(info.Labels['mesh.slot']) || 0 } }),
    ...(written.length > 0 && { writesTo: written.map(({ Name, Source }) => Name || Source) }),
    revision: revisionOf(info.State, health, info.NetworkSettings?.Networks),
  }
}

/**
 * Returns a text that changes with a container's run state, health and network endpoints. Endpoint
 * ids are new at every start and every `network connect`, so they reveal those two events.
 */
function revisionOf(
  status: string,
  health: string | undefined,
  networks: Readonly<Record<string, { readonly EndpointID: string }>> | undefined,
): string {
  if (status !== 'running') return status
  const endpoints = Object.values(networks ?? {}).map(({ EndpointID }) => EndpointID)
  return [status, healthOf(health), ...endpoints.sort()].join(' ')
}

function healthOf(status: string | undefined): ContainerState['health'] {
  return status === 'starting' || status === 'healthy' || status === 'unhealthy' ? status : 'none'
}

/**
 * Returns a container's health according to its checks. Docker marks a container unhealthy when it
 * is paused, and leaves that until a check passes. Only failed checks count here. The revision then
 * differs from a listing's, so the agent keeps inspecting: no event follows if the checks do fail.
 * See `test/findings/docker-pause-marks-unhealthy.sh`.
 */
function checkedHealthOf(
  info: ContainerInspectInfo,
  wasHealthy: boolean,
): ContainerState['health'] {
  const { State, Config } = info
  if (State.Health?.Status !== 'unhealthy' || !State.Running) return healthOf(State.Health?.Status)
  const { FailingStreak, Log } = State.Health
  const hasPassed = wasHealthy || Log?.some(({ ExitCode }) => ExitCode === 0)
  const hasFailed = FailingStreak >= (Config.Healthcheck?.Retries || defaultHealthRetries)
  if (hasPassed) return hasFailed ? 'unhealthy' : 'healthy'
  return hasFailed && !isInStartPeriod(info) ? 'unhealthy' : 'starting'
}

/**
 * Whether the last check came too early to end a container that has never been healthy: in its start period, or in
 * the retries after that. The engine grants that time only to a container that it has not paused.
 */
function isInStartPeriod({ State, Config }: ContainerInspectInfo): boolean {
  const { StartPeriod, Interval, Retries } = Config.Healthcheck ?? {}
  if (!StartPeriod) return false
  const retriesNs = ((Retries || defaultHealthRetries) - 1) * (Interval || defaultHealthIntervalNs)
  const ageMs = Date.parse(State.Health?.Log?.at(-1)?.Start ?? '') - Date.parse(State.StartedAt)
  return ageMs < (StartPeriod + retriesNs) / 1e6
}

/**
 * Finds the first timeout among the failed checks that make a container unhealthy, or soon will. The
 * engine records the exit code -1 for a check that has none.
 */
function timedOutCheckOf({
  State,
  Config,
}: ContainerInspectInfo): Pick<ContainerState, 'timedOutCheckAtMs'> {
  const latest = State.Health?.Log?.slice(-(Config.Healthcheck?.Retries || defaultHealthRetries))
  const first = latest?.find(({ ExitCode }) => ExitCode === -1)
  return first === undefined ? {} : { timedOutCheckAtMs: Date.parse(first.Start) }
}

/**
 * Returns the ports that the engine publishes on the host for a container. Docker lists a binding
 * once for IPv4 and once for IPv6, so duplicates are merged.
 */
function hostPortsOf(info: ContainerInspectInfo): Pick<ContainerState, 'hostPorts'> {
  const found = new Map<string, HostModePort>()
  for (const [key, bindings] of Object.entries(info.NetworkSettings.Ports ?? {})) {
    const [target, protocol] = key.split('/') as [string, HostModePort['protocol']]
    for (const { HostPort } of bindings ?? []) {
      const port = { protocol, targetPort: Number(target), publishedPort: Number(HostPort) }
      found.set(`${key} ${HostPort}`, port)
    }
  }
  return found.size === 0 ? {} : { hostPorts: [...found.values()] }
}

/**
 * Returns the address at which the ingress dials a container, or null if it has lost one of its
 * networks. On the network `none` it is ''.
 */
export function addressOf(info: ContainerInspectInfo): string | null {
  const networks = info.NetworkSettings.Networks ?? {}
  const attachments = attachmentsOf(info)
  const [first] = attachments
  const isIntact = attachments.every(({ network, address }) =>
    address === undefined ? network in networks : networks[network]?.IPAddress === address,
  )
  if (first === undefined || !isIntact) return null
  return first.network === 'host' ? '127.0.0.1' : (first.address ?? '')
}

/** The last line on stderr, where programs report errors; otherwise the last line of any stream. */
export function lastLineOfLog(lines: readonly LogLine[]): string | null {
  return lastOf(lines.filter(({ stream }) => stream === 'stderr')) ?? lastOf(lines)
}

const lastOf = (lines: readonly LogLine[]): string | null =>
  lastLineOf(Buffer.concat(lines.map(({ text }) => text)).toString('utf8'))
