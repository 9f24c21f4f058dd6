// The two waits that keep a rolling update from failing connections between services.
import { sleep, type Clock } from '#mesh/base/clock.ts'
import { isInCidr } from '#mesh/base/ipv4.ts'
import type { Observed } from '#model/observed.ts'
import { parsePortList } from '#model/formats/port-list.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'
import type { RunCommand } from '../host-command.ts'
import { parseFlows } from '../stale-flows.ts'
import { isIdle, type SocketTraffic } from './connection-activity.ts'
import type { TaskSockets } from './task-sockets.ts'

/** A network of a task, and its address there. */
export interface TaskAttachment {
  readonly network: OverlayNetwork
  readonly address: string
}

/** A running task, as `waitForPorts` and `drainTask` observe it. */
export interface ObservedTask {
  readonly id: string
  readonly serviceId: string
  /** Returns its attachments in the latest table. */
  readonly attachments: () => readonly TaskAttachment[]
  /** Reads the task's sockets. Resolves with null once the task has ended. */
  readonly sockets: () => Promise<TaskSockets | null>
  /** Reads only the `ports` of its sockets, which costs far less. */
  readonly ports: () => Promise<TaskSockets['ports'] | null>
  /** Reads the traffic of its established connections, by inode. */
  readonly traffic: () => ReadonlyMap<number, SocketTraffic>
}

interface DrainOptions {
  readonly timeoutMs: number
  /** Whether idle connections also hold the last task of a service. */
  readonly waitsForIdle: boolean
}

export interface DrainDeps {
  readonly clock: Clock
  readonly run: RunCommand
  /** Whether all nodes with clients on these networks have taken the task out of their VIPs. */
  readonly isConfirmed: (taskId: string, networks: readonly OverlayNetwork[]) => boolean
}

/**
 * Longest wait for other nodes to take a task out of their VIPs. Bounded, because a node whose
 * daemon is down never confirms.
 */
const maxConfirmWaitMs = 4000
const confirmPollMs = 25
const socketPollMs = 200
/**
 * How long clients may keep a task's address from DNS: the TTL of 5 s, and one more second because
 * nginx counts in whole seconds.
 */
const dnsCacheMs = 6000
/**
 * Longest wait for a new task to open its ports, as for a published port. Bounded, because the new
 * version may open none.
 */
const maxListenWaitMs = 30_000
/**
 * Longest wait for a task's other ports once it listens on any. Short, because the new version may
 * have changed them.
 */
const maxOtherPortsWaitMs = 2000

/** Finds a task's addresses in a table. */
export const attachmentsOf = (table: NetworkTable | null, taskId: string): TaskAttachment[] =>
  (table?.networks ?? []).flatMap((network) => {
    const endpoint = network.endpoints.find(({ id }) => id === taskId)
    return endpoint === undefined ? [] : { network, address: endpoint.address }
  })

/** Returns the ports that the service's newest task listens on, or its last one did. */
export function expectedPorts({ tasks }: Observed, serviceId: string): readonly number[] {
  const records = [...tasks.values()]
    .flatMap((ofNode) => [...ofNode.values()])
    .filter(({ service, listeningPorts }) => service === serviceId && listeningPorts !== undefined)
  const running = records.filter(({ state }) => state === 'running')
  const [newest] = (running.length > 0 ? running : records).toSorted(
    (left, right) => Date.parse(right.at) - Date.parse(left.at),
  )
  return parsePortList(newest?.listeningPorts ?? '') ?? []
}

/** Waits until a task that has just started listens on `ports`, for at most 30 s. */
export async function waitForPorts(
  task: Pick<ObservedTask, 'ports'>,
  ports: readonly number[],
  { clock, signal }: { readonly clock: Clock; readonly signal: AbortSignal },
): Promise<void> {
  let deadlineMs = clock.monotonicMs() + maxListenWaitMs
  while (!signal.aborted && clock.monotonicMs() < deadlineMs) {
    const open = await task.ports()
    if (open === null || new Set(ports).isSubsetOf(new Set(open))) return
    if (open.length > 0) {
      deadlineMs = Math.min(deadlineMs, clock.monotonicMs() + maxOtherPortsWaitMs)
    }
    await sleep(clock, socketPollMs, signal)
  }
}

/**
 * Waits until a draining task gets no new connections from other containers and has no open ones,
 * or for `timeoutMs`. The timeout does not cut the wait for other nodes short. While no other task
 * is ready, the wait is an outage, so idle connections count only with `waitsForIdle`.
 *
 * It returns at once if the task listens on nothing or is down.
 */
export async function drainTask(
  task: ObservedTask,
  { timeoutMs, waitsForIdle }: DrainOptions,
  { clock, run, isConfirmed }: DrainDeps,
): Promise<void> {
  const startMs = clock.monotonicMs()
  const served = (): TaskAttachment[] =>
    task.attachments().filter(({ network }) => !isDown(task, network))
  if ((await task.ports())?.length === 0) return

  // Wait until no node sends new connections to the task.
  const networks = (): OverlayNetwork[] => served().map(({ network }) => network)
  while (!isConfirmed(task.id, networks()) && clock.monotonicMs() < startMs + maxConfirmWaitMs) {
    await sleep(clock, confirmPollMs)
  }

  // Then wait for DNS caches to expire, and for the connections of other containers to end.
  const confirmedMs = clock.monotonicMs()
  let isCached = false
  for (const place of served()) isCached ||= await mayBeCached(task, place, run)
  while (served().length > 0 && clock.monotonicMs() < startMs + timeoutMs) {
    if (!isCached || clock.monotonicMs() >= confirmedMs + dnsCacheMs) {
      const open = (await task.sockets())?.connections.filter(({ isOpen }) => isOpen) ?? []
      const all = networks()
      const held = open.filter(({ client }) => all.some((network) => isContainer(client, network)))
      if (held.length === 0) return
      const isLast = !all.some((network) => hasReadySibling(task, network))
      if (isLast && !waitsForIdle) {
        const traffic = task.traffic()
        if (held.every((connection) => isIdle(connection, traffic))) return
      }
    }
    await sleep(clock, socketPollMs)
  }
}

/** Whether a task's endpoint is down, as after its replacement on a lost node. No node confirms such a task. */
const isDown = (task: ObservedTask, { endpoints }: OverlayNetwork): boolean =>
  endpoints.some(({ id, state }) => id === task.id && state === 'down')

/** Whether another task of the same service is ready on a network. */
const hasReadySibling = (task: ObservedTask, { endpoints }: OverlayNetwork): boolean =>
  endpoints.some(
    ({ id, serviceId, state }) =>
      id !== task.id && serviceId === task.serviceId && state === 'ready',
  )

/**
 * Whether a client's address is that of a container on the network. The ingress dials from the
 * gateway's address, and drains its own connections.
 */
const isContainer = (client: string, { subnet, gateway }: OverlayNetwork): boolean =>
  client !== gateway && isInCidr(client, subnet)

/**
 * Whether clients may have the task's own address from DNS, and would get another one later. A
 * connection does not show whether its client resolved `tasks.NAME` or the VIP, so any recent one
 * counts.
 */
async function mayBeCached(
  task: ObservedTask,
  { network, address }: TaskAttachment,
  run: RunCommand,
): Promise<boolean> {
  if (!hasReadySibling(task, network)) return false
  if (network.services.find(({ id }) => id === task.serviceId)?.vip === undefined) return true

  const sockets = await task.sockets()
  if (sockets?.connections.some(({ client }) => isContainer(client, network))) return true
  const { output } = await run('conntrack', ['-L', '--reply-src', address])
  return parseFlows(output.slice(0, 1024 * 1024)).some(
    ({ client, port }) => isContainer(client, network) && sockets?.ports.includes(port) !== false,
  )
}
