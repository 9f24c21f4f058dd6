import { randomInt } from 'node:crypto'
import { Worker } from 'node:worker_threads'
import { assert } from '../../../mesh/base/assert.ts'
import { ConnectionBalancer } from '../../io/connection-balancer.ts'
import type { Handoff } from '../../io/node/node-listeners.ts'
import type { Engine } from '../../io/engine.ts'
import { Sockets } from '../../kernel/sockets.ts'
import { getSyscalls } from '../../kernel/syscalls.ts'
import { ThreadResources, type OrphanedClient } from '../../kernel/thread-resources.ts'
import { entryScripts } from '../../runtime/paths.ts'
import { systemClock } from '../../runtime/system-clock.ts'
import { dataPathAddress } from '../listener/bind-address.ts'
import { ConnectionLimiter } from '../listener/connection-limiter.ts'
import { ListenSockets } from './listen-sockets.ts'
import type { FromThread, PlaneOptions, ToThread, ToWorker, WorkerData } from './worker-message.ts'
import type { WorkerEvents, WorkerHandle } from './worker-pool.ts'

/**
 * A crowd that comes at once makes V8 grow the place for new objects, which then stays so: by itself
 * to 32 MB a thread. A quarter of it costs a new connection nothing measurable, an eighth 5 %.
 */
const resourceLimits = { maxYoungGenerationSizeMb: 12 }

/** What outlives a thread, and goes to its successor. */
interface Seat {
  readonly at: number
  readonly sockets: ListenSockets
  readonly estate: ThreadResources
  /** Once it serves, until it ends. */
  worker: Worker | null
}

/** Starts the threads of the workers, and clears up after them. */
export class WorkerThreads {
  readonly #engine: Engine
  readonly #options: PlaneOptions
  readonly #seed = randomInt(2 ** 32 - 1)
  readonly #memories: readonly SharedArrayBuffer[]
  readonly #shares: SharedArrayBuffer
  readonly #estates: SharedArrayBuffer
  readonly #seats: readonly Seat[]
  readonly #free: Seat[]
  /** Of the dead, while nobody else serves. */
  #clients: number[] = []
  #turn = 0
  /** For those of the dead. */
  #sockets: Sockets | undefined

  constructor(count: number, engine: Engine, options: PlaneOptions) {
    this.#engine = engine
    this.#options = options
    this.#memories = Array.from({ length: count }, () => ConnectionLimiter.allocateMemory())
    this.#shares = ConnectionBalancer.createMemory(count)
    this.#estates = ThreadResources.createMemory(count)
    this.#seats = Array.from({ length: count }, (_, at) => ({
      at,
      sockets: new ListenSockets(options.isShared),
      estate: new ThreadResources(this.#estates, at),
      worker: null,
    }))
    this.#free = [...this.#seats]
  }

  spawn(events: WorkerEvents): WorkerHandle {
    const seat = this.#free.at(-1)
    assert(seat !== undefined, 'there are as many seats as workers')
    const worker = this.#start(seat.at)
    if (worker === null) {
      events.onGone('the machine has no thread left for it')
      return { post: (message) => withdraw(message, this.#free), terminate: () => {} }
    }
    this.#free.pop()
    let because = 'it ended'
    let hasEnded = false
    worker.on('message', (message: FromThread) => {
      if (message.kind === 'guest') return this.#passOn(message)
      if (message.kind === 'loaded') this.#serves(seat, worker)
      events.onMessage(message)
    })
    worker.on('error', (error) => {
      because = error instanceof Error ? (error.stack ?? error.message) : String(error)
    })
    worker.on('exit', () => {
      hasEnded = true
      this.#clear(seat)
      events.onGone(because)
    })
    return {
      post: (message) => {
        withdraw(message, this.#free)
        // Its seat may be another's by now.
        if (!hasEnded) worker.postMessage(withSockets(message, seat), [])
      },
      terminate: () => void worker.terminate(),
    }
  }

  /** Null when there are as many threads as there may be: the others go on. */
  #start(own: number): Worker | null {
    const workerData: WorkerData = {
      engine: this.#engine,
      options: this.#options,
      census: { memories: this.#memories, own, seed: this.#seed },
      shares: this.#shares,
      estates: this.#estates,
    }
    try {
      return new Worker(entryScripts.ingressWorker, { workerData, resourceLimits })
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ERR_WORKER_INIT_FAILED') return null
      throw error
    }
  }

  /** It has been told where to listen, and does so next. */
  #serves(seat: Seat, worker: Worker): void {
    seat.worker = worker
    seat.sockets.leaveToWorker()
    this.#giveAway(this.#clients.splice(0))
    this.#standIn()
  }

  #clear(seat: Seat): void {
    seat.worker = null
    // Whom it had counted went with it.
    new Int32Array(this.#memories[seat.at] ?? ConnectionLimiter.allocateMemory()).fill(0)
    new ConnectionBalancer(this.#shares, seat.at, systemClock).clear()
    this.#free.push(seat)
    if (!this.#handsPeersOn) seat.sockets.giveUp(dataPathAddress(this.#options))
    for (const orphan of this.#settle(seat.estate)) this.#place(orphan)
    this.#standIn()
  }

  /** Whom the thread had not heard of yet. */
  #settle(estate: ThreadResources): OrphanedClient[] {
    const calls = process.platform === 'linux' ? getSyscalls() : null
    if (calls === null) return []
    this.#sockets ??= new Sockets(calls)
    return estate.reclaim(calls, this.#sockets)
  }

  /** Where it is expected, it is counted, too. */
  #place({ client, ring }: OrphanedClient): void {
    const to = ring === 0 ? -1 : this.#seats.findIndex(({ estate }) => estate.ringFd === ring)
    const port = this.#sockets?.localAddress(client)?.port
    if (to < 0 || port === undefined) this.#giveAway([client])
    else this.#passOn({ client, port, to })
  }

  /** Whoever comes to the dead goes to those who live; where nobody does, clients wait. */
  #standIn(): void {
    const isServed = this.#seats.some(({ worker }) => worker !== null)
    if (!isServed) for (const { sockets } of this.#seats) sockets.leaveToWorker()
    else for (const { sockets } of this.#free) sockets.acceptFor((each) => this.#giveAway([each]))
  }

  /** From one who serves to another, unless that has ended meanwhile. */
  #passOn({ client, port, to }: Handoff): void {
    const seat = this.#seats[to]
    assert(seat !== undefined, 'workers know how many they are')
    // Its first owner may be dying.
    seat.estate.untrackFd(client)
    if (seat.worker === null) this.#giveAway([client])
    else this.#give(seat, client, port)
  }

  /** To those who serve, in turn. */
  #giveAway(clients: readonly number[]): void {
    const serving = this.#seats.filter(({ worker }) => worker !== null)
    for (const client of clients) {
      const seat = serving[this.#turn++ % serving.length]
      if (seat === undefined) this.#clients.push(client)
      else this.#give(seat, client, null)
    }
  }

  #give({ estate, worker }: Seat, client: number, countedAt: number | null): void {
    estate.trackInTransit(client)
    const message: ToThread = { kind: 'client', client, countedAt }
    worker?.postMessage(message, [])
  }

  /** Node's own server of tunnels takes no clients of others: peers dial again, and reach those. */
  get #handsPeersOn(): boolean {
    return this.#engine === 'io_uring' || !this.#options.isShared
  }
}

/** Who is dead, or busy, cannot leave a port: its sockets are closed for it. */
function withdraw(message: ToWorker, seats: readonly Seat[]): void {
  for (const { sockets } of seats) {
    if (message.kind === 'finish') sockets.giveUpAll()
    if (message.kind === 'ports') for (const place of message.closed) sockets.giveUp(place)
  }
}

function withSockets(message: ToWorker, seat: Seat): ToWorker {
  withdraw(message, [seat])
  if (message.kind !== 'ports') return message
  return { ...message, opened: message.opened.map((place) => seat.sockets.hold(place)) }
}
