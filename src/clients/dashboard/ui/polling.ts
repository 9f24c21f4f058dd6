// Repeats requests while the tab is visible. A browser allows six HTTP/1.1 connections to an origin
// for all tabs together, so a hidden tab must hold none.
import { useEffect, useRef, useState } from 'preact/hooks'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { getText, isSignedOut } from './api.ts'

/** A request or a stream that is started again `delayMs` after it has ended or failed. */
interface Repetition {
  readonly delayMs: number
  readonly run: (signal: AbortSignal) => Promise<void>
  readonly onError: (message: string) => void
}

/** Runs one attempt at a time, and aborts it when the tab is hidden. Returns a function that stops. */
export function repeatWhileVisible({ delayMs, run, onError }: Repetition): () => void {
  let controller = new AbortController()
  let timer: ReturnType<typeof setTimeout> | undefined
  const attempt = async (signal: AbortSignal): Promise<void> => {
    try {
      if (!isSignedOut.peek()) await run(signal)
    } catch (error) {
      if (!signal.aborted) onError(errorMessage(error))
    }
    if (!signal.aborted) timer = setTimeout(() => void attempt(signal), delayMs)
  }
  const pause = (): void => {
    controller.abort()
    clearTimeout(timer)
  }
  const restart = (): void => {
    pause()
    if (document.hidden) return
    controller = new AbortController()
    void attempt(controller.signal)
  }
  document.addEventListener('visibilitychange', restart)
  restart()
  return () => {
    document.removeEventListener('visibilitychange', restart)
    pause()
  }
}

/** The latest response, and the error of the latest request if it failed. */
export interface Polled<T> {
  readonly data?: T | undefined
  readonly error?: string
}

/** Polls `path` while the component is mounted. A changed `path` applies from the next request. */
export function usePolled<T>(
  path: string,
  delayMs: number,
  parse: (text: string) => T = JSON.parse,
): Polled<T> {
  const [polled, setPolled] = useState<Polled<T>>({})
  const latestPath = useRef(path)
  latestPath.current = path
  useEffect(
    () =>
      repeatWhileVisible({
        delayMs,
        run: async (signal) =>
          setPolled({ data: parse(await getText(latestPath.current, signal)) }),
        onError: (error) => setPolled(({ data }) => ({ data, error })),
      }),
    [],
  )
  return polled
}
