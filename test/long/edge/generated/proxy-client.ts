import { once } from 'node:events'
import { Agent, get, type IncomingMessage } from 'node:http'
import { Agent as TlsAgent, get as getOverTls } from 'node:https'
import { text } from 'node:stream/consumers'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { userName, type SetupProbe } from './setup.ts'

/** The name of the workload that has served a request, or the status of any other response. */
export type Answer = string | number

const pool = { keepAlive: true, maxSockets: 4 }

/** A client of one proxy. It keeps its connections, because handshakes would cost the most. */
export class ProxyClient implements Disposable {
  readonly #proxy: ProxyAddress
  readonly #dialled: ProxyAddress
  readonly #cleartext = new Agent(pool)
  readonly #secure = new TlsAgent({ ...pool, rejectUnauthorized: false, servername: '' })

  /** @param dialled - A relay to the proxy, if that is in another network namespace. */
  constructor(proxy: ProxyAddress, dialled: ProxyAddress = proxy) {
    this.#proxy = proxy
    this.#dialled = dialled
  }

  urlOf({ isTls, host, path }: SetupProbe): string {
    const { web, websecure } = this.#proxy
    return isTls ? `https://${host}:${websecure}${path}` : `http://${host}:${web}${path}`
  }

  async ask({ isTls, host, path, password }: SetupProbe): Promise<Answer> {
    const { host: hostname, web, websecure } = this.#dialled
    const auth = password && `${userName}:${password}`
    const options = { hostname, path, auth, headers: { host }, signal: AbortSignal.timeout(60_000) }
    const request = isTls
      ? getOverTls({ ...options, port: websecure, agent: this.#secure })
      : get({ ...options, port: web, agent: this.#cleartext })
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    const body = await text(response)
    return response.statusCode === 200 ? body.trim() : (response.statusCode ?? 0)
  }

  [Symbol.dispose](): void {
    this.#cleartext.destroy()
    this.#secure.destroy()
  }
}
