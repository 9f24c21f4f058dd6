// What a container engine reports about a container: its status and its log.
import type { HostModePort } from './docker.ts'

/** The state of a container as its engine reports it. */
export interface ContainerStatus {
  readonly id: string
  /** Whether the container runs. Also true while the container is paused. */
  readonly running: boolean
  /** Frozen with `docker pause`. */
  readonly paused?: boolean
  /** When the container last started. Absent before the first start. */
  readonly startedAt?: string
  readonly started: boolean
  readonly pid: number
  readonly exitCode: number | null
  readonly isOutOfMemory: boolean
  /** The container exited only because its engine or machine shut down. */
  readonly isInterrupted?: boolean
  /** The container runs, but has lost its network address. */
  readonly isDisconnected?: boolean
  /** The container runs, but the API socket that it has mounted no longer listens. */
  readonly hasLostSocket?: boolean
  /** The container's memory limit. Absent if it has none. */
  readonly memoryLimitBytes?: number
  readonly health: 'none' | 'starting' | 'healthy' | 'unhealthy'
  /** The container is `healthy` only by an early check. None of its regular checks has passed yet. */
  readonly isHealthyEarly?: boolean
  /**
   * Where the ingress dials the container: an IPv4 address, or the `host:port` of a process, which
   * stands for all its target ports. Null unless the container runs and has a network.
   */
  readonly address: string | null
  /** The IPv4 CIDRs of all its networks. Absent for a process and on the host's network. */
  readonly subnets?: readonly string[]
  /** The output of the last health check. Set once the container is unhealthy. */
  readonly healthOutput?: string
  /** When the first of its latest failed health checks that timed out began, by the wall clock. */
  readonly timedOutCheckAtMs?: number
  /** The bound host-mode ports. Set while the container runs, if it has any. */
  readonly hostPorts?: readonly HostModePort[]
  /** The paths of the anonymous volumes that its image declares, and that its spec does not mount. */
  readonly imageVolumes?: readonly string[]
  /** The last line of output. Set after the container exits, to explain a failure. */
  readonly lastLine?: string
}

/** Selects lines from the log of a container. */
export interface LogQuery {
  readonly stdout: boolean
  readonly stderr: boolean
  readonly follow: boolean
  /** The number of most recent lines for each task. Null selects all. */
  readonly tail: number | null
  /** The earliest and the latest time of a line, inclusive, in the format of `LogLine.at`. */
  readonly since: string | null
  readonly until: string | null
}

/** One log message of a container. The engine splits a long line into several messages. */
export interface LogLine {
  /**
   * When the message was written: RFC 3339 in UTC with nine decimals, so string order is time
   * order.
   */
  readonly at: string
  readonly stream: 'stdout' | 'stderr'
  /** What `docker logs --details` prints: `name=value` pairs joined by commas. */
  readonly attributes: string
  /** The bytes of the message, with its line terminator if it has one. */
  readonly text: Uint8Array
}

/**
 * The most volumes of an image that a task's record lists, and the form of their paths. The paths
 * reach terminals, so they have no control characters.
 */
export const maxImageVolumes = 8
export const imageVolumePattern: RegExp = /^\/\P{Cc}{0,120}$/u

/** The length at which `lastLine` and `healthOutput` are cut. */
export const maxLastLineLength = 200
