import { get as getPlain, type IncomingMessage } from 'node:http'
import { get as getOverTls } from 'node:https'
import { text } from 'node:stream/consumers'
import { createSecureContext } from 'node:tls'
import { SeededRandom } from '#mesh/base/random.ts'
import { machineNames, type MachineName } from './cluster.ts'
import type { ConfirmedWrite, ProbeExchange, RoundHistory } from './history.ts'
import type { SiteProbe, TaskAnswer } from './history.ts'
import { pick } from './plan.ts'
import { clientAddress, databases, probes, strangerAddress, subnet, visit } from './stacks.ts'

const probeIntervalMs = 160
const writeIntervalMs = 500
/** Long, so that a busy machine is not taken for a fault. */
const responseTimeoutMs = 30_000
const secureContext = createSecureContext()

/** Clients that read and write through all nodes at a fixed rate, and never retry. */
export class SoakClients implements AsyncDisposable {
  /** Where requests that start now are recorded. */
  history: RoundHistory
  /** The confirmed writes of all rounds, except those that were found missing. */
  readonly #confirmed = new Set<ConfirmedWrite>()
  readonly #lastWrites = new Map<string, ConfirmedWrite>()
  readonly #pending = new Set<Promise<unknown>>()
  readonly #random = new SeededRandom(1)
  #timers: NodeJS.Timeout[] = []
  #lastId = 0

  constructor(history: RoundHistory) {
    this.history = history
  }

  start(history: RoundHistory): void {
    this.history = history
    const every = (intervalMs: number, send: (node: MachineName) => Promise<unknown>) =>
      setInterval(() => {
        const sent = send(pick(machineNames, this.#random))
        this.#pending.add(sent)
        void sent.then(() => this.#pending.delete(sent))
      }, intervalMs)
    this.#timers = [
      every(probeIntervalMs, (node) => this.send(pick(probes, this.#random), node)),
      every(writeIntervalMs, (node) => this.#write(pick(databases, this.#random), node)),
    ]
  }

  /** Stops sending, and waits for the open requests. */
  async stop(): Promise<void> {
    for (const timer of this.#timers) clearInterval(timer)
    await Promise.all(this.#pending)
  }

  async send(probe: SiteProbe, node: MachineName): Promise<ProbeExchange> {
    const { history } = this
    const startMs = Date.now()
    const address = probe.address ?? `${subnet}.${machineNames.indexOf(node) + 1}`
    const result = await request(probe, address)
    const exchange = { probe, node, startMs, endMs: Date.now(), ...result }
    history.exchanges.push(exchange)
    return exchange
  }

  /** Reads a database's ledger, and records the writes that it lacks. False if no node serves it. */
  async audit(service: string): Promise<boolean> {
    const expected = [...this.#confirmed].filter((write) => write.service === service)
    for (const node of machineNames) {
      const { answer } = await this.send(visit(service, { query: 'read' }), node)
      if (answer === null) continue
      const stored = new Set(answer.lines)
      for (const write of expected) if (!stored.has(`${write.id};`)) this.#noteMissing(write)
      return true
    }
    return false
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  /** Each write also asks for the one before it, which shows old data that is served only briefly. */
  async #write(service: string, node: MachineName): Promise<void> {
    const id = ++this.#lastId
    const previous = this.#lastWrites.get(service)
    const probe = visit(service, { query: `write,${id},${previous?.id}` })
    const { answer, startMs, endMs } = await this.send(probe, node)
    if (answer === null) return

    if (previous && answer.lines.includes('missing')) this.#noteMissing(previous)
    const write = { service, id, task: answer.task, startMs, endMs }
    this.#confirmed.add(write)
    this.#lastWrites.set(service, write)
    this.history.writes.push(write)
  }

  #noteMissing(write: ConfirmedWrite): void {
    if (this.#confirmed.delete(write)) this.history.missingWrites.push(write)
  }
}

async function request(
  { target, query = '', authorization, isStranger }: SiteProbe,
  address: string,
): Promise<Pick<ProbeExchange, 'answer' | 'outcome'>> {
  const isEdge = typeof target === 'string'
  const options = {
    host: address,
    port: isEdge ? 443 : target,
    path: `/cgi-bin/app?${query}`,
    headers: { ...(isEdge && { host: target }), ...(authorization && { authorization }) },
    localAddress: isStranger ? strangerAddress : clientAddress,
    agent: false,
    secureContext,
    rejectUnauthorized: false,
    signal: AbortSignal.timeout(responseTimeoutMs),
  }
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const get = isEdge ? getOverTls : getPlain
      get(options, resolve).on('error', reject)
    })
    const body = await text(response)
    const outcome = `${response.statusCode} ${body.slice(0, 120).split('\n')[0]}`
    return { answer: parseAnswer(body), outcome }
  } catch (error) {
    return { answer: null, outcome: String(error) }
  }
}

function parseAnswer(body: string): TaskAnswer | null {
  const [first = '', ...lines] = body.trimEnd().split('\n')
  const [mark, service = '', task = '', version = '', secret = ''] = first.split(' ')
  return mark === 'app' && lines.pop() === 'end' ? { service, task, version, secret, lines } : null
}
