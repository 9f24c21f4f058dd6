// Repeats requests while the tab is visible. A hidden tab costs the cluster nothing.
import { useEffect, useRef, useState } from 'preact/hooks'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { CallArguments } from '../../api-client/endpoint-call.ts'
import type { ProxiedRead } from '../server/api-proxy.ts'
import { call, isSignedOut, type ProxiedResponse } from './api.ts'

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

/** Polls an endpoint while the component is mounted. */
export const usePolled = <Name extends ProxiedRead>(
  delayMs: number,
  name: Name,
  ...rest: CallArguments<Name>
): Polled<ProxiedResponse<Name>> =>
  useRepeated(delayMs, (signal) => call({ signal }, name, ...rest))

/** Repeats `load` while the component is mounted. A changed `load` applies from the next request. */
export function useRepeated<T>(
  delayMs: number,
  load: (signal: AbortSignal) => Promise<T>,
): Polled<T> {
  const [polled, setPolled] = useState<Polled<T>>({})
  const latest = useRef(load)
  latest.current = load
  useEffect(
    () =>
      repeatWhileVisible({
        delayMs,
        run: async (signal) => setPolled({ data: await latest.current(signal) }),
        onError: (error) => setPolled(({ data }) => ({ data, error })),
      }),
    [],
  )
  return polled
}
