// Entry point of the process that pauses containers for a copy: pause-main.ts SOCKET LIMIT_MS ID….
// It prints `paused` or an error, and thaws them when its standard input ends, which also happens when
// the daemon is killed. It exits with 0 only if that came before the limit.

import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { json, text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { deadline } from '#platform/runtime/deadline.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { requireEngineNotStopped } from '../containers/socket-activation.ts'
import {
  isHealthCheckStarting,
  maxHealthCheckStartMs,
  type HealthSchedule,
} from './health-check-start.ts'

const requestTimeoutMs = 15_000
const healthPollMs = 50
const freezeRetryMs = 100
const retryMs = 500
const maxAttempts = 120
const stoppedRetryMs = 3000
const maxWaitSeconds = 7 * 86_400

const [socketPath = '', limitMs = '', ...ids] = process.argv.slice(2)
// A command that kills the daemon by its name must not match this process.
process.title = 'backup-pause'
process.stdout.on('error', () => {})

const released = once(process.stdin.resume(), 'close').then(
  () => 0,
  () => 1,
)
const signals = ['SIGTERM', 'SIGINT', 'SIGHUP'].map(
  (name) => new Promise<number>((resolve) => process.on(name, () => resolve(1))),
)
const turns = ids.map((id) => waitWhileHealthCheckStarts(id).then(() => id))
const expired = Promise.race(turns).then(() => sleep(Number(limitMs), 1))
const ended = Promise.race([released, expired, ...signals])

const pauses = turns.map((turn) => turn.then(pause))
void Promise.all(pauses).then((errors) =>
  process.stdout.write(`${errors.find((error) => error !== null) ?? 'paused'}\n`),
)
const exitCode = await ended
await Promise.all(ids.map(async (id, index) => thaw(id, await pauses[index])))
process.exit(exitCode)

async function waitWhileHealthCheckStarts(id: string): Promise<void> {
  using limit = deadline(systemClock, maxHealthCheckStartMs)
  try {
    for (;;) {
      const schedule = await json(await send('GET', `${id}/json`, limit.signal))
      if (!isHealthCheckStarting(schedule as HealthSchedule, Date.now())) return
      await sleep(healthPollMs, null, { signal: limit.signal })
    }
  } catch {
    // The time is up, or the engine has a fault that the pause will report.
  }
}

/**
 * Pauses a container, and resolves with the engine's error, or null. With cgroup v1, runc soon gives up on a
 * process that waits for the disk, so that is tried again until the pause has ended.
 */
async function pause(id: string): Promise<string | null> {
  for (;;) {
    const error = await post(`${id}/pause`)
    if (error === null || !error.includes('unable to freeze')) return error
    if ((await Promise.race([ended, sleep(freezeRetryMs, 'again')])) !== 'again') return error
  }
}

async function thaw(id: string, pauseError?: string | null): Promise<void> {
  if (pauseError?.includes('already paused')) return
  for (let attempt = 0; attempt < maxAttempts; attempt++) {
    await waitWhileEngineIsStopped()
    const error = await post(`${id}/unpause`)
    if (error === null || /not paused|not running|no such container/i.test(error)) return
    await sleep(retryMs)
  }
}

/**
 * Waits for as long as the engine is stopped, and exits after a week. With `live-restore`, the
 * containers are still paused when the engine is started again.
 */
async function waitWhileEngineIsStopped(): Promise<void> {
  while (process.uptime() < maxWaitSeconds) {
    try {
      return await requireEngineNotStopped(socketPath)
    } catch {
      await sleep(stoppedRetryMs)
    }
  }
  process.exit(1)
}

/** Posts to `/containers/CALL` of the engine, and resolves with its error, or null. */
async function post(call: string): Promise<string | null> {
  try {
    using limit = deadline(systemClock, requestTimeoutMs)
    const response = await send('POST', call, limit.signal)
    const body = await text(response)
    return response.statusCode === 204 ? null : body.trim()
  } catch (error) {
    return String(error)
  }
}

async function send(method: string, call: string, signal: AbortSignal): Promise<IncomingMessage> {
  const sent = request({ socketPath, method, path: `/containers/${call}`, signal }).end()
  const [response] = (await once(sent, 'response')) as [IncomingMessage]
  return response
}
