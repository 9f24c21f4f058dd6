// Predicts when the engine starts a health check. Engine 20.10 cannot thaw a container that was paused
// at that moment until the check has timed out; see test/findings/docker-pause-freezes-health-check.sh.

/** What the engine's inspection of a container says about its health checks. */
export interface HealthSchedule {
  readonly Config: { readonly Healthcheck?: { readonly Interval?: number } | null }
  readonly State: {
    readonly StartedAt?: string
    readonly Health?: { readonly Log?: readonly { readonly End: string }[] | null }
  }
}

const defaultIntervalMs = 30_000
/** How long a busy engine may take to pause a container. */
const pauseDelayMs = 500
/** How long a busy engine may take to start the process of a check. */
const checkStartMs = 1500

/** The longest time for which `isHealthCheckStarting` holds around one check. */
export const maxHealthCheckStartMs = pauseDelayMs + checkStartMs

/** Whether a pause that is requested now could meet the start of a health check. */
export function isHealthCheckStarting({ Config, State }: HealthSchedule, nowMs: number): boolean {
  // The first check is due one interval after the start.
  const since = State.Health && (State.Health.Log?.at(-1)?.End ?? State.StartedAt)
  if (!since) return false

  const intervalMs = (Config.Healthcheck?.Interval ?? 0) / 1e6 || defaultIntervalMs
  const dueInMs = Date.parse(since) + intervalMs - nowMs
  return -checkStartMs < dueInMs && dueInMs < Math.min(pauseDelayMs, intervalMs / 2)
}
