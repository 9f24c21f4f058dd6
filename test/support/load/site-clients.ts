// Clients of a site that changes its proxy or its cluster. They never repeat a request.
import * as http from 'node:http'
import * as https from 'node:https'
import { text } from 'node:stream/consumers'
import { sleep } from '../daemon.ts'

/** Sends a GET for `url` to `address`. Returns the trimmed body of a 200, or else the status or the error. */
export function visit(
  address: string,
  url: string,
  agent: http.Agent | false = false,
): Promise<string> {
  const { protocol, hostname, port, pathname: path } = new URL(url)
  const tls = { servername: hostname, rejectUnauthorized: false }
  const signal = AbortSignal.timeout(20_000)
  const options = { host: address, port, path, headers: { host: hostname }, agent, signal, ...tls }
  return new Promise<http.IncomingMessage>((resolve, reject) => {
    ;(protocol === 'https:' ? https : http).get(options, resolve).on('error', reject)
  })
    .then(async (response) => {
      const body = await text(response)
      return response.statusCode === 200 ? body.trim() : `status ${response.statusCode}`
    })
    .catch(String)
}

/** What the clients have met. */
export interface Visits {
  readonly count: number
  /** The responses that are not the expected one, each after its URL. */
  readonly failures: readonly string[]
  /** From the first failure to the last. */
  readonly outageMs: number
}

/** Visits a host during `action` by HTTP and HTTPS, each on new connections and on a kept one. */
export async function visitDuring(
  site: { readonly address: string; readonly host: string; readonly body: string },
  action: Promise<unknown>,
): Promise<Visits> {
  const failures: string[] = []
  const times: number[] = []
  const state = { count: 0, isDone: false }
  const run = async (url: string, agent: http.Agent | false): Promise<void> => {
    for (; !state.isDone; state.count++) {
      const response = await visit(site.address, url, agent)
      if (response !== site.body) {
        failures.push(`${url}${agent ? ' (kept)' : ''}: ${response}`)
        times.push(performance.now())
      }
      await sleep(100)
    }
    if (agent) agent.destroy()
  }
  const clients = Object.entries({ http, https }).flatMap(([scheme, { Agent }]) =>
    [false as const, new Agent({ keepAlive: true })].map((it) =>
      run(`${scheme}://${site.host}/`, it),
    ),
  )
  // The former side stops its last tasks just after the command.
  await action.then(() => sleep(1000)).finally(() => (state.isDone = true))
  await Promise.all(clients)
  return {
    count: state.count,
    failures,
    outageMs: Math.round((times.at(-1) ?? 0) - (times[0] ?? 0)),
  }
}
