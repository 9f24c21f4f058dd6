import { hash as digest, randomBytes } from 'node:crypto'
import { Worker } from 'node:worker_threads'
import QuickLRU from 'quick-lru'
import type { Clock } from '#mesh/base/clock.ts'
import { entryScripts } from '#platform/runtime/paths.ts'

/** A password, with one character for each byte, and the htpasswd hash to compare it with. */
export interface PasswordCheck {
  readonly password: string
  readonly hash: string
}

/** The origin of a check. Each client and each route has a share of the queue. */
export interface CheckOrigin {
  readonly source: string
  readonly route: string
}

interface QueuedCheck extends PromiseWithResolvers<boolean>, CheckOrigin {
  readonly check: PasswordCheck
}

/** How many checks may wait, in all, for one route and from one source. */
const defaultLimits = { maxQueued: 1024, maxQueuedPerRoute: 128, maxQueuedPerSource: 16 }
const maxCachedPasswords = 1024
/** The thread is ended after this time without an answer, or without work. */
const threadTimeoutMs = 30_000

/**
 * Verifies passwords in a thread of its own, one at a time, because a bcrypt hash takes tens of
 * milliseconds. Correct passwords are cached, so guessing delays only clients that are not yet known.
 * Routes take turns, so guessing at one does not lock the users of another out.
 */
export class PasswordVerifier {
  readonly #clock: Clock
  readonly #limits: typeof defaultLimits
  /**
   * The salt of the cache's keys. They are secret digests, so that a lookup's duration says nothing
   * about a password.
   */
  readonly #secret = randomBytes(16).toString('hex')
  readonly #correct = new QuickLRU<string, true>({ maxSize: maxCachedPasswords })
  /** The pending checks in order, by cache key. The thread is working on the first. */
  readonly #queue = new Map<string, QueuedCheck>()
  #thread: Worker | null = null
  #cancelTimeout: (() => void) | null = null

  constructor(clock: Clock, limits = defaultLimits) {
    this.#clock = clock
    this.#limits = limits
  }

  /**
   * Checks a password against its hash, from the cache or else in the thread.
   *
   * @param user - Part of the cache key, so that one user's password is not known for another.
   * @returns True if the password is known to be correct, and `busy` if the queue is full. The
   *   promise rejects if the thread fails.
   */
  verify(
    user: string,
    check: PasswordCheck,
    origin: CheckOrigin,
  ): true | 'busy' | Promise<boolean> {
    const key = digest('sha256', JSON.stringify([this.#secret, user, check.hash, check.password]))
    if (this.#correct.get(key) === true) return true
    const queued = this.#queue.get(key)
    if (queued !== undefined) return queued.promise
    if (!this.#hasCapacityFor(origin)) return 'busy'
    const added = { ...Promise.withResolvers<boolean>(), check, ...origin }
    this.#queue.set(key, added)
    if (this.#queue.size === 1) this.#startNext()
    return added.promise
  }

  /** Ends the thread. Checks that are waiting get no result. */
  stop(): void {
    this.#queue.clear()
    this.#endThread()
  }

  #hasCapacityFor({ source, route }: CheckOrigin): boolean {
    const { maxQueued, maxQueuedPerRoute, maxQueuedPerSource } = this.#limits
    const queued = [...this.#queue.values()]
    return (
      queued.length < maxQueued &&
      queued.filter((each) => each.route === route).length < maxQueuedPerRoute &&
      queued.filter((each) => each.source === source).length < maxQueuedPerSource
    )
  }

  /** Removes a check, and moves the others of its route to the end of the queue. */
  #dequeue([key, { route }]: readonly [string, QueuedCheck]): void {
    this.#queue.delete(key)
    for (const [other, queued] of [...this.#queue].filter(([, each]) => each.route === route)) {
      this.#queue.delete(other)
      this.#queue.set(other, queued)
    }
  }

  #startNext(): void {
    this.#cancelTimeout?.()
    this.#cancelTimeout = this.#clock.after(threadTimeoutMs, () =>
      this.#fail(new Error('a password check took too long; use a lower bcrypt cost')),
    )
    const [next] = this.#queue.values()
    if (next === undefined) return
    try {
      this.#thread ??= this.#startThread()
      this.#thread.postMessage(next.check, [])
    } catch (cause) {
      this.#fail(cause)
    }
  }

  #startThread(): Worker {
    const thread = new Worker(entryScripts.passwordThread)
    thread.on('message', (isCorrect: boolean) => {
      const [first] = this.#queue
      if (thread !== this.#thread || first === undefined) return
      const [key, { resolve }] = first
      this.#dequeue(first)
      if (isCorrect) this.#correct.set(key, true)
      resolve(isCorrect)
      this.#startNext()
    })
    thread.on('error', (error) => {
      if (thread === this.#thread) this.#fail(error)
    })
    return thread
  }

  /** Ends the thread, and fails the check that it was working on. */
  #fail(cause: unknown): void {
    this.#endThread()
    const [first] = this.#queue
    if (first === undefined) return
    this.#dequeue(first)
    first[1].reject(cause)
    this.#startNext()
  }

  #endThread(): void {
    this.#cancelTimeout?.()
    this.#cancelTimeout = null
    void this.#thread?.terminate()
    this.#thread = null
  }
}
