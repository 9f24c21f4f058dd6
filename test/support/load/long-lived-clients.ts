import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { sleep } from '../daemon.ts'

const uploadBytes = 100 * 1024 * 1024
const block = Buffer.alloc(256 * 1024, 'x')
const uploadPauseMs = 2000
const responseTimeoutMs = 60_000

/** Uploads bodies of 100 MB one after another, to the URLs in rotation. */
export class UploadClient {
  readonly failed: string[] = []
  done = 0
  readonly #run: Promise<void>
  #isStopping = false

  constructor(urls: readonly string[]) {
    this.#run = this.#sendAll(urls)
  }

  /** Stops after the upload in progress. */
  async end(): Promise<void> {
    this.#isStopping = true
    await this.#run
  }

  async #sendAll(urls: readonly string[]): Promise<void> {
    for (let at = 0; !this.#isStopping; at++) {
      const url = urls[at % urls.length] ?? ''
      try {
        await upload(url)
        this.done++
      } catch (error) {
        this.failed.push(`${url}: ${String(error)}`)
      }
      const pauseUntilMs = performance.now() + uploadPauseMs
      while (!this.#isStopping && performance.now() < pauseUntilMs) await sleep(100)
    }
  }
}

async function upload(url: string): Promise<void> {
  const headers = { 'Content-Length': uploadBytes }
  const signal = AbortSignal.timeout(responseTimeoutMs)
  const sending = request(url, { agent: false, method: 'POST', headers, signal })
  const responded = once(sending, 'response') as Promise<[IncomingMessage]>
  const [[response]] = await Promise.all([responded, pipeline(Readable.from(blocks()), sending)])
  let body = ''
  for await (const chunk of response) body += String(chunk)
  if (response.statusCode !== 200 || !body.includes(`received: ${uploadBytes}\n`)) {
    throw new Error(`${response.statusCode} ${body}`)
  }
}

const blocks = (): Buffer[] => Array.from({ length: uploadBytes / block.length }, () => block)

const echoPeriodMs = 100
const echoTimeoutMs = 5000

/** Keeps one WebSocket open to each URL, and checks that every message is echoed in order. */
export class WebSocketEchoClients {
  readonly failed: string[] = []
  /** Clean closes with status 1001 by a task that stopped. The client then reconnects. */
  goingAwayCloses = 0
  done = 0
  readonly #runs: readonly Promise<void>[]
  #isStopping = false

  constructor(urls: readonly string[]) {
    this.#runs = urls.map((url) => this.#echoLoop(url.replace('http:', 'ws:')))
  }

  async end(): Promise<void> {
    this.#isStopping = true
    await Promise.all(this.#runs)
  }

  async #echoLoop(url: string): Promise<void> {
    while (!this.#isStopping) {
      try {
        await this.#echoOnce(url)
      } catch (error) {
        this.failed.push(`${url}: ${String(error)}`)
        await sleep(echoPeriodMs)
      }
    }
  }

  async #echoOnce(url: string): Promise<void> {
    const socket = new WebSocket(url)
    const closed = new Promise<CloseEvent>((resolve) => {
      socket.addEventListener('close', resolve, { once: true })
    })
    const opened = new Promise<void>((resolve) => {
      socket.addEventListener('open', () => resolve(), { once: true })
    })
    await withEchoTimeout('no connection', Promise.race([opened, closed]))
    for (let sequence = 0; !this.#isStopping && socket.readyState === WebSocket.OPEN; sequence++) {
      const received = nextMessage(socket)
      socket.send(`message ${sequence}`)
      const message = await withEchoTimeout(
        'no echo',
        Promise.race([received, closed.then(() => null)]),
      )
      if (message === null) break
      if (message !== `message ${sequence}`) {
        throw new Error(`received ${message} for message ${sequence}`)
      }
      this.done++
      await sleep(echoPeriodMs)
    }
    if (this.#isStopping) socket.close(1000)
    const { code, wasClean } = await withEchoTimeout('no close', closed)
    if (!wasClean) throw new Error(`closed uncleanly with ${code}`)
    if (code === 1001) this.goingAwayCloses++
  }
}

/** Sends a message on each TCP connection every 100 ms, and checks that the task echoes it. */
export class TcpEchoClients {
  readonly failed: string[] = []
  done = 0
  readonly #runs: readonly Promise<void>[]
  #isStopping = false

  constructor(sockets: readonly Socket[]) {
    this.#runs = sockets.map((socket) => this.#echoLoop(socket))
  }

  async end(): Promise<void> {
    this.#isStopping = true
    await Promise.all(this.#runs)
  }

  async #echoLoop(socket: Socket): Promise<void> {
    const closed = new Promise<string>((resolve) => {
      socket.once('close', () => resolve('nothing: the connection closed'))
    })
    try {
      for (let sequence = 0; !this.#isStopping; sequence++) {
        const message = `message ${sequence}`
        const echo = once(socket, 'data') as Promise<[Buffer]>
        socket.write(message)
        const received = await withEchoTimeout('no echo', Promise.race([echo.then(String), closed]))
        if (received !== message) throw new Error(`received ${received} for ${message}`)
        this.done++
        await sleep(echoPeriodMs)
      }
    } catch (error) {
      this.failed.push(String(error))
    }
    socket.destroy()
  }
}

const nextMessage = (socket: WebSocket): Promise<string> =>
  new Promise((resolve) => {
    socket.addEventListener('message', ({ data }) => resolve(String(data)), { once: true })
  })

async function withEchoTimeout<T>(description: string, promise: Promise<T>): Promise<T> {
  const timer = Promise.withResolvers<never>()
  const timeout = setTimeout(() => timer.reject(new Error(description)), echoTimeoutMs)
  try {
    return await Promise.race([promise, timer.promise])
  } finally {
    clearTimeout(timeout)
  }
}
