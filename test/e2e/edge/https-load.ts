import { connect, type ClientHttp2Session } from 'node:http2'
import { Agent, request } from 'node:https'
import { setTimeout as sleep } from 'node:timers/promises'

/** Where `HttpsLoad` sends its requests. */
export interface HttpsTarget {
  readonly address: string
  readonly port: number
  readonly name: string
  readonly ca: string
}

const pauseMs = 50

/**
 * Clients that never retry. For each target, one opens a connection for every request, one keeps an
 * HTTP/1.1 connection, and three share one HTTP/2 connection.
 */
export class HttpsLoad {
  readonly failures: string[] = []
  readonly completed = { new: 0, kept: 0, http2: 0 }
  readonly #clients: Promise<void>[]
  #isEnding = false

  constructor(targets: readonly HttpsTarget[]) {
    this.#clients = targets.map((target) => this.#load(target))
  }

  /** Stops sending, and waits for the requests in flight. */
  async end(): Promise<void> {
    this.#isEnding = true
    await Promise.all(this.#clients)
  }

  async #load(target: HttpsTarget): Promise<void> {
    const { address, port, name, ca } = target
    const fresh = new Agent({ ca })
    const kept = new Agent({ ca, keepAlive: true })
    const session = connect(`https://${address}:${port}`, { ca, servername: name })
    session.on('error', (error) => this.failures.push(`HTTP/2 connection: ${String(error)}`))
    await Promise.all([
      this.#repeat('new', () => getHttp1(target, fresh)),
      this.#repeat('kept', () => getHttp1(target, kept)),
      ...[1, 2, 3].map(() => this.#repeat('http2', () => getHttp2(target, session))),
    ])
    kept.destroy()
    session.close()
  }

  async #repeat(kind: keyof HttpsLoad['completed'], get: () => Promise<unknown>): Promise<void> {
    while (!this.#isEnding) {
      const status = await get().catch(String)
      if (status === 200) this.completed[kind] += 1
      else this.failures.push(`${kind}: ${String(status)}`)
      await sleep(pauseMs)
    }
  }
}

function getHttp1({ address, port, name }: HttpsTarget, agent: Agent): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const options = { host: address, port, agent, servername: name, headers: { host: name } }
    const outgoing = request(options, (response) => {
      response.on('error', reject).on('end', () => resolve(response.statusCode))
      response.resume()
    })
    outgoing.on('error', reject).end()
  })
}

function getHttp2({ name }: HttpsTarget, session: ClientHttp2Session): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const stream = session.request({ ':authority': name })
    let status: number | undefined
    stream.on('response', (headers) => void (status = headers[':status']))
    stream.on('error', reject).on('close', () => resolve(stream.rstCode === 0 ? status : 'reset'))
    stream.resume()
  })
}
