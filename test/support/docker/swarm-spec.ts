import type { ServiceSpec, UpdateConfig } from '#model/docker.ts'

/** What a scenario can set for its service. The defaults are short delays and a long `sleep`. */
export interface ServiceOptions {
  /** Distinguishes versions of the container. It is passed as the variable `V`. */
  readonly version?: number
  readonly replicas?: number
  readonly isGlobal?: boolean
  readonly command?: readonly string[]
  readonly constraints?: readonly string[]
  readonly spread?: readonly string[]
  readonly maxPerNode?: number
  readonly reserveBytes?: number
  readonly restart?: {
    readonly on?: 'none' | 'on-failure' | 'any'
    readonly attempts?: number
    readonly delayMs?: number
  }
  readonly update?: Rollout
  readonly rollback?: Rollout
  readonly force?: number
  readonly labels?: Readonly<Record<string, string>>
}

interface Rollout {
  readonly parallelism?: number
  readonly order?: 'stop-first' | 'start-first'
  readonly onFailure?: 'pause' | 'continue' | 'rollback'
  readonly ratio?: number
  readonly monitorMs?: number
  readonly delayMs?: number
}

/** Builds the service spec that both clusters receive. */
export function specOf(name: string, options: ServiceOptions): ServiceSpec {
  const { version = 1, command = ['sleep', '3600'], restart = {}, labels = {} } = options
  const { constraints, spread, maxPerNode, reserveBytes, force } = options
  const { on = 'any', attempts = 0, delayMs = 500 } = restart
  const ContainerSpec = {
    Image: 'busybox:latest',
    Command: command,
    Env: [`V=${version}`],
    // PID 1 ignores signals for which it has no handler, and the tests should not wait.
    StopSignal: 'SIGKILL',
    StopGracePeriod: nanoseconds(1_000),
  }
  const Placement = {
    ...(constraints !== undefined && { Constraints: constraints }),
    ...(spread !== undefined && { Preferences: spread.map(preference) }),
    ...(maxPerNode !== undefined && { MaxReplicas: maxPerNode }),
  }
  return {
    Name: name,
    Labels: labels,
    TaskTemplate: {
      ContainerSpec,
      RestartPolicy: { Condition: on, Delay: nanoseconds(delayMs), MaxAttempts: attempts },
      Placement,
      ...(reserveBytes !== undefined && {
        Resources: { Reservations: { MemoryBytes: reserveBytes } },
      }),
      ...(force !== undefined && { ForceUpdate: force }),
    },
    Mode: options.isGlobal ? { Global: {} } : { Replicated: { Replicas: options.replicas ?? 1 } },
    UpdateConfig: rollout(options.update),
    RollbackConfig: rollout(options.rollback),
  }
}

const preference = (SpreadDescriptor: string) => ({ Spread: { SpreadDescriptor } })

function rollout(options: Rollout = {}): UpdateConfig {
  return {
    Parallelism: options.parallelism ?? 1,
    Delay: nanoseconds(options.delayMs ?? 0),
    FailureAction: options.onFailure ?? 'pause',
    Monitor: nanoseconds(options.monitorMs ?? 1_000),
    MaxFailureRatio: options.ratio ?? 0,
    Order: options.order ?? 'stop-first',
  }
}

const nanoseconds = (ms: number): number => ms * 1e6
