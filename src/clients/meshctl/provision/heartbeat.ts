// Shows that a long command is alive.
import type { CliIo } from '../session/session.ts'

const maxSilenceMs = 8000

/** A terminal that prints a line whenever it has been silent for 8 s. */
export interface HeartbeatIo extends CliIo, Disposable {
  /** Runs `action`, which may ask the user a question, without such lines. */
  whileAsking<T>(action: () => Promise<T>): Promise<T>
}

/** Adds the heartbeat to `io`, until the result is disposed. */
export function withHeartbeat(io: CliIo): HeartbeatIo {
  let timer: NodeJS.Timeout | undefined
  const stop = (): void => clearInterval(timer)
  const restart = (): void => {
    stop()
    const sinceMs = io.nowMs()
    const beat = () => io.err(`still working (${Math.round((io.nowMs() - sinceMs) / 1000)} s)\n`)
    timer = setInterval(beat, maxSilenceMs).unref()
  }
  const whileAsking = <T>(action: () => Promise<T>): Promise<T> => {
    stop()
    return action().finally(restart)
  }
  const writerOf = (name: 'out' | 'err') => (text: string, mode?: 'raw') => {
    restart()
    io[name](text, mode)
  }

  restart()
  return {
    ...io,
    out: writerOf('out'),
    err: writerOf('err'),
    readLine: (prompt) => whileAsking(() => io.readLine(prompt)),
    readSecret: (prompt) => whileAsking(() => io.readSecret(prompt)),
    whileAsking,
    [Symbol.dispose]: stop,
  }
}
