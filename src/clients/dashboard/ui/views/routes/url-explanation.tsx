// What the edge does with a URL, as `meshctl route explain` says it.
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import {
  outsideClient,
  type ApiRouteExplanation,
  type RouteQuestion,
} from '#model/responses/route-explanation.ts'
import { describeExplanation } from '../../../../api-client/explanation-text.ts'
import { call } from '../../api.ts'
import { repeatWhileVisible, type Polled } from '../../polling.ts'
import { Loaded, Panel, WithCode } from '../elements.tsx'

/** The pause in typing after which the question is sent. */
const debounceMs = 250
const refreshMs = 3000
const methods = ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS']

/** The parts of a question that the user can change beside the URL, and its answer. */
export interface UrlQuestion {
  readonly method: string
  readonly client: string
  readonly setMethod: (method: string) => void
  readonly setClient: (client: string) => void
  readonly answer: Polled<{ request: Required<RouteQuestion>; explanation: ApiRouteExplanation }>
}

/** Polls the explanation of `url`, unless that is null. No request is sent to the URL. */
export function useExplanation(url: string | null): UrlQuestion {
  const [method, setMethod] = useState('GET')
  const [client, setClient] = useState('')
  const [answer, setAnswer] = useState<UrlQuestion['answer']>({})

  useEffect(() => {
    if (url === null) return setAnswer({})
    const request = {
      URL: url,
      Method: method,
      Headers: [],
      Client: client.trim() || outsideClient,
    }
    const run = async (signal: AbortSignal): Promise<void> => {
      const explanation = await call({ signal }, 'GET /mesh/routes/explain', { query: { request } })
      setAnswer({ data: { request, explanation } })
    }
    const onError = (error: string): void => setAnswer({ error })

    let stop: (() => void) | undefined
    const timer = setTimeout(() => {
      stop = repeatWhileVisible({ delayMs: refreshMs, run, onError })
    }, debounceMs)
    return () => {
      clearTimeout(timer)
      stop?.()
    }
  }, [url, method, client])

  return { method, client, setMethod, setClient, answer }
}

export function UrlExplanation({
  method,
  client,
  setMethod,
  setClient,
  answer,
}: UrlQuestion): JSX.Element {
  const controls = (
    <>
      <select
        aria-label="Method"
        value={method}
        onChange={({ currentTarget }) => setMethod(currentTarget.value)}
      >
        {methods.map((name) => (
          <option>{name}</option>
        ))}
      </select>
      <label>
        from{' '}
        <input
          size={16}
          placeholder="an outside address"
          value={client}
          onInput={({ currentTarget }) => setClient(currentTarget.value)}
        />
      </label>
    </>
  )
  return (
    <Panel title="Where this URL leads" aside={controls}>
      <Loaded from={answer} what="the explanation">
        {({ request, explanation }) => (
          <dl class="explanation">
            {Object.entries(describeExplanation(request, explanation))
              .filter(([, lines]) => lines.length > 0)
              .map(([title, lines]) => (
                <div key={title}>
                  <dt>{title}</dt>
                  {lines.map((line) => (
                    <dd>
                      <WithCode text={line} />
                    </dd>
                  ))}
                </div>
              ))}
          </dl>
        )}
      </Loaded>
    </Panel>
  )
}
