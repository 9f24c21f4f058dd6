import { Fifo } from '#mesh/base/fifo.ts'
import { Arena, headroom, type SlabCounts } from '../arena.ts'
import {
  cancelled,
  noBuffer,
  POLLIN,
  POLLOUT,
  POLLRDHUP,
  type Completion,
  type IoEvents,
  type IoEngine,
  type NextIteration,
  type OpTarget,
  type RecvTarget,
} from '../io-engine.ts'
import { IovecBuilder } from '../iovec-builder.ts'
import {
  MSG_DONTWAIT,
  MSG_NOSIGNAL,
  O_NONBLOCK_CLOEXEC,
  requireSyscalls,
  wouldBlock,
  type Syscalls,
} from '../syscalls.ts'
import { WaitPolicy } from '../wait-policy.ts'
import { EpollInstance, POLLPRI } from './epoll-instance.ts'

/** `POLLERR | POLLHUP` */
const failureEvents = 0x18
/** After these events, a short read does not show that the socket is empty: EOF, an error or urgent data. */
const exceptionalEvents = failureEvents | POLLRDHUP | POLLPRI
const sendFlags = MSG_DONTWAIT | MSG_NOSIGNAL
const noSlab = -1
const maxAcceptsPerIteration = 64
/** How long iterations may follow each other before Node's event loop runs. */
const maxTurnMs = 1
/** How long after the last tick with a high load the thread returns to the normal scheduling policy. */
const idleAfterMs = 100

/** A pending poll. `onDone` gets the events, or a negative errno. */
interface Poll {
  readonly events: number
  readonly onDone: (result: number) => void
}

const noPolls: readonly Poll[] = []

/** A descriptor in the epoll instance, with its pending operations. */
class Watcher {
  readonly fd: number
  /** The input events since a read last emptied the socket. The kernel does not repeat them. */
  inputEvents = 0
  /** The pending receive or accept. */
  reader: OpTarget | null = null
  isListener = false
  /** The watcher is in the queue of readable descriptors. */
  isQueued = false
  wantsLargeSlab = false
  /** The limit of a receive into a small slab, or 0. */
  maxBytes = 0
  polls = noPolls

  constructor(fd: number) {
    this.fd = fd
  }
}

/**
 * The `IoEngine` for hosts without io_uring. A send or a close happens at once. A receive or an accept
 * happens when its descriptor is ready, just before the result is reported. A listener must be
 * non-blocking.
 */
export class EpollEngine implements IoEngine {
  readonly arena: Arena
  readonly calls: Syscalls = requireSyscalls()
  readonly iovecs: IovecBuilder
  readonly isSubmitted = true
  readonly #events: IoEvents
  readonly #epoll: EpollInstance
  readonly #watchers = new Map<number, Watcher>()
  /** The descriptors that have input and a reader. */
  readonly #readable = new Fifo<Watcher>()
  /** Reports the results that are known already, in the next `runOnce`. */
  readonly #completed = new Fifo<() => void>()
  readonly #completion: Completion = { result: 0, hasMore: false, slab: -1, hasPendingData: false }
  readonly #waitPolicy = new WaitPolicy(this.calls)
  readonly #idleTimer = setTimeout(() => this.#waitPolicy.goIdle(), idleAfterMs).unref()
  /** When Node's event loop must run again. Infinity if it has run since the last iteration with work. */
  #turnEndMs = Infinity
  #tickEndMs = 0
  #isClosed = false

  /** @throws KernelError if the process is out of descriptors or memory. */
  constructor(slabs: SlabCounts, events: IoEvents) {
    this.#events = events
    this.arena = new Arena(this.calls, slabs)
    this.iovecs = new IovecBuilder(this.calls, this.arena)
    this.#epoll = new EpollInstance(this.calls, () => events.onWake())
  }

  get fd(): number {
    return this.#epoll.fd
  }

  get slabsInUse(): number {
    return this.arena.usedCount
  }

  accept(target: OpTarget): void {
    this.#startReading(target).isListener = true
  }

  /** Adds the client to the other thread's epoll instance, which takes an unknown descriptor for a client. */
  handOff(fd: number, engineFd: number, thread: number): void {
    const { tracker } = this.calls
    // Track it first, so that the client is found if that thread dies before it has seen the event.
    tracker?.trackInTransit(fd, thread)
    if (this.#epoll.add(fd, engineFd) === 0) return

    const isStillOurs = tracker?.cancelTransit(fd, thread) ?? true
    if (isStillOurs) this.#completed.push(() => this.#events.onHandoff(fd, false))
  }

  /** Receives once. The caller asks again, as after any multishot receive that has ended. */
  recvMultishot(target: OpTarget): void {
    const watcher = this.#startReading(target)
    watcher.wantsLargeSlab = false
    watcher.maxBytes = 0
  }

  recv(source: RecvTarget, maxBytes: number): void {
    const watcher = this.#startReading(source)
    watcher.wantsLargeSlab = source.isBulk
    watcher.maxBytes = maxBytes
  }

  /** Cancels every operation of the descriptor. A listener and a TAP have only one. */
  cancelMultishot({ fd }: OpTarget): void {
    const watcher = this.#watchers.get(fd)
    if (watcher !== undefined) this.#endOperations(watcher, cancelled)
  }

  send(target: OpTarget, flags = 0): void {
    const { calls, iovecs } = this
    const { bytes } = iovecs
    const sent = calls.sendmsg(target.fd, iovecs.takeMsghdr(), sendFlags | flags)
    if (sent !== bytes) this.#reportSentLater(target, sent < 0 ? -calls.errno() : sent)
  }

  pollConnected(target: OpTarget): void {
    this.pollWritable(target, 'writable')
  }

  pollWritable({ fd, slot, generation }: OpTarget, reportAs: 'writable' | 'ready'): void {
    this.#poll(fd, POLLOUT, (result) => {
      if (reportAs === 'ready') this.#events.onReady(slot, generation)
      else this.#events.onWritable(slot, generation, result)
    })
  }

  pollReadable({ fd, slot, generation }: OpTarget, reportAs: 'ready' | 'tap' = 'ready'): void {
    this.#poll(fd, POLLIN, () => {
      if (reportAs === 'ready') this.#events.onReady(slot, generation)
      else this.#events.onTapReadable(generation)
    })
  }

  closeFd(fd: number): void {
    const watcher = this.#watchers.get(fd)
    if (watcher !== undefined) {
      this.#endOperations(watcher, cancelled)
      this.#watchers.delete(fd)
      // A close alone would leave the registration in place while a duplicate of the descriptor is open.
      this.#epoll.remove(fd)
    }
    this.calls.close(fd)
  }

  /** It never waits. Without events, the thread sleeps in Node's event loop. */
  runOnce(): NextIteration {
    if (this.#isClosed) return 'when-woken'

    // No handler runs in this loop, so no descriptor of the batch is closed or reused meanwhile.
    const eventCount = this.#epoll.collect()
    for (let at = 0; at < eventCount; at++) {
      this.#onEvents(this.#epoll.fdAt(at), this.#epoll.eventsAt(at))
    }

    // What the handlers start has to wait for the next iteration, so that every connection gets its turn.
    const completedCount = this.#completed.length
    const readableCount = this.#readable.length
    for (let at = 0; at < completedCount && !this.#isClosed; at++) this.#completed.shift()()
    for (let at = 0; at < readableCount && !this.#isClosed; at++) this.#read(this.#readable.shift())

    return this.#endIteration(completedCount + readableCount)
  }

  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    clearTimeout(this.#idleTimer)
    this.#waitPolicy.goIdle()
    this.#epoll.close()
    this.arena.discardPages()
  }

  /** Counts the work of an iteration, and decides when the next iteration runs. */
  #endIteration(completions: number): NextIteration {
    if (completions === 0 || this.#isClosed) {
      this.#turnEndMs = Infinity
      return 'when-woken'
    }

    const nowMs = performance.now()
    this.#waitPolicy.countIteration(completions)
    if (nowMs >= this.#tickEndMs) {
      this.#waitPolicy.startTick()
      this.#tickEndMs = nowMs + this.#waitPolicy.tickMs
      if (this.#waitPolicy.isBatching) this.#idleTimer.refresh()
    }

    this.#turnEndMs = Math.min(this.#turnEndMs, nowMs + maxTurnMs)
    if (nowMs < this.#turnEndMs) return 'now'
    this.#turnEndMs = Infinity
    return 'after-node'
  }

  #onEvents(fd: number, events: number): void {
    const watcher = this.#watchers.get(fd) ?? this.#takeHandoff(fd)
    watcher.inputEvents |= events & (POLLIN | exceptionalEvents)
    this.#queueIfReadable(watcher)
    if (watcher.polls.length > 0) this.#completePolls(watcher, events)
  }

  /** Takes a client that another thread has added. A new socket is writable, so it always has an event. */
  #takeHandoff(fd: number): Watcher {
    const watcher = new Watcher(fd)
    this.#watchers.set(fd, watcher)
    this.#completed.push(() => {
      this.calls.tracker?.trackFd(fd)
      this.#events.onHandoff(fd, true)
    })
    return watcher
  }

  #completePolls(watcher: Watcher, events: number): void {
    let waiting = noPolls
    for (const poll of watcher.polls) {
      const result = events & (poll.events | failureEvents)
      if (result === 0) waiting = [...waiting, poll]
      else this.#completed.push(() => poll.onDone(result))
    }
    watcher.polls = waiting
  }

  #read(watcher: Watcher): void {
    watcher.isQueued = false
    const { reader } = watcher
    if (reader === null) return
    if (watcher.isListener) this.#acceptClients(watcher, reader)
    else this.#receive(watcher, reader)
  }

  #receive(watcher: Watcher, reader: OpTarget): void {
    const { arena, calls, iovecs } = this
    const largeSlab = watcher.wantsLargeSlab ? arena.acquireLarge() : null
    const slab = largeSlab ?? arena.acquire()
    if (slab === null) return this.#finishRead(watcher, reader, noBuffer, noSlab)

    const isLimited = largeSlab === null && watcher.maxBytes > 0
    const capacity = isLimited ? watcher.maxBytes : arena.view(slab).length - headroom
    iovecs.add(slab, headroom, capacity)
    const count = calls.recvmsg(watcher.fd, iovecs.takeMsghdr(), MSG_DONTWAIT)
    const result = count < 0 ? -calls.errno() : count

    // A short read has emptied the socket, which saves the call that would end with EAGAIN.
    const isShortRead = result < capacity && (watcher.inputEvents & exceptionalEvents) === 0
    if (result === wouldBlock || isShortRead) watcher.inputEvents = 0
    if (result === wouldBlock) arena.release(slab)
    else this.#finishRead(watcher, reader, result, slab)
  }

  #acceptClients(watcher: Watcher, reader: OpTarget): void {
    const { calls } = this
    for (let count = 0; count < maxAcceptsPerIteration && watcher.reader === reader; count++) {
      const client = calls.accept4(watcher.fd, 0n, 0n, O_NONBLOCK_CLOEXEC)
      if (client < 0) {
        const result = -calls.errno()
        if (result === wouldBlock) watcher.inputEvents = 0
        else this.#finishRead(watcher, reader, result, noSlab)
        return
      }

      calls.tracker?.trackFd(client)
      this.#completion.result = client
      this.#completion.hasMore = true
      this.#events.onAccepted(reader.generation, this.#completion)
    }
    this.#queueIfReadable(watcher)
  }

  /** Reports the last result of a receive or an accept. */
  #finishRead(watcher: Watcher, reader: OpTarget, result: number, slab: number): void {
    watcher.reader = null
    const completion = this.#completion
    completion.result = result
    completion.hasMore = false
    completion.slab = slab
    completion.hasPendingData = watcher.inputEvents !== 0
    if (watcher.isListener) this.#events.onAccepted(reader.generation, completion)
    else this.#events.onReceived(reader.slot, reader.generation, completion)
  }

  #startReading(target: OpTarget): Watcher {
    const watcher = this.#watchers.get(target.fd) ?? this.#watch(target.fd)
    watcher.reader = target
    this.#queueIfReadable(watcher)
    return watcher
  }

  #queueIfReadable(watcher: Watcher): void {
    if (watcher.isQueued || watcher.reader === null || watcher.inputEvents === 0) return
    watcher.isQueued = true
    this.#readable.push(watcher)
  }

  #poll(fd: number, events: number, onDone: Poll['onDone']): void {
    const known = this.#watchers.get(fd)
    // The descriptor may be ready since an earlier event, which the kernel would not repeat.
    if (known !== undefined) this.#epoll.rearm(fd)
    const watcher = known ?? this.#watch(fd)
    watcher.polls = [...watcher.polls, { events, onDone }]
  }

  /**
   * Adds `fd` to the epoll instance. If the kernel refuses, as beyond `fs.epoll.max_user_watches`, the
   * caller's operation fails, and the next operation tries again.
   */
  #watch(fd: number): Watcher {
    const watcher = new Watcher(fd)
    const result = this.#epoll.add(fd)
    if (result === 0) this.#watchers.set(fd, watcher)
    else this.#completed.push(() => this.#endOperations(watcher, result))
    return watcher
  }

  /** Ends the pending operations of a descriptor with `result`, a negative errno. */
  #endOperations(watcher: Watcher, result: number): void {
    const { reader, polls } = watcher
    watcher.reader = null
    watcher.polls = noPolls
    if (reader !== null) {
      this.#completed.push(() => this.#finishRead(watcher, reader, result, noSlab))
    }
    for (const { onDone } of polls) this.#completed.push(() => onDone(result))
  }

  /** It is a method of its own because a closure in `send` would cost every send an allocation. */
  #reportSentLater({ slot, generation }: OpTarget, result: number): void {
    this.#completed.push(() => this.#events.onSent(slot, generation, result))
  }
}
