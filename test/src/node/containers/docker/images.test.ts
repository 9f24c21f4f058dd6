import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import Docker from 'dockerode'
import { silentLog } from '#mesh/base/log.ts'
import type { CreateObserver } from '#node/containers/container-engine.ts'
import { DockerCalls } from '#node/containers/docker/calls.ts'
import { DockerImages } from '#node/containers/docker/images.ts'
import { isEngineFault, isRetryable } from '#node/containers/engine-fault.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

interface Pull {
  readonly res: ServerResponse
  readonly auth: string | undefined
  isAborted: boolean
}

/** An HTTP stub of Docker's image endpoints, and a `DockerImages` that uses it. */
class StubEngine {
  readonly pulls: Pull[] = []
  /** Whether the engine has every image already. */
  hasImage = false
  /** Whether a pull sends its first line by itself. */
  isRegistryResponding = true
  readonly images: DockerImages
  readonly clock = new FakeClock()

  private constructor(socketPath: string) {
    const docker = new Docker({ socketPath })
    this.images = new DockerImages(new DockerCalls(docker, this.clock), {
      clock: this.clock,
      log: silentLog,
    })
  }

  /** Starts a stub that has no images. The test writes the response of each pull. */
  static async open(t: TestContext): Promise<StubEngine> {
    const dir = mkdtempSync(join(tmpdir(), 'meshd-im-'))
    const stub = new StubEngine(join(dir, 's'))
    const server = createServer((req, res) => stub.#handle(req, res))
    await new Promise<void>((resolve) => server.listen(join(dir, 's'), resolve))
    t.after(() => {
      server.closeAllConnections()
      server.close()
      rmSync(dir, { recursive: true })
    })
    return stub
  }

  #handle(req: IncomingMessage, res: ServerResponse): void {
    if (req.url?.startsWith('/images/create') !== true) {
      if (this.hasImage) return void res.end('{"Id":"sha256:1","Config":{}}')
      return void res.writeHead(404).end('{"message":"no such image"}')
    }
    const pull: Pull = { res, auth: req.headers['x-registry-auth'] as string, isAborted: false }
    res.on('close', () => (pull.isAborted = !res.writableFinished))
    this.pulls.push(pull)
    if (!this.isRegistryResponding) return
    res.writeHead(200, { 'content-type': 'application/json' })
    res.write('{"status":"Pulling fs layer","id":"a"}\n')
  }

  async pull(at: number): Promise<Pull> {
    return eventually(() => {
      const pull = this.pulls[at]
      assert.ok(pull !== undefined)
      return pull
    })
  }
}

/** A `CreateObserver` that records progress and can be aborted. */
function newObserver(): CreateObserver & {
  readonly progress: string[]
  readonly controller: AbortController
} {
  const progress: string[] = []
  const controller = new AbortController()
  return {
    progress,
    controller,
    signal: controller.signal,
    onProgress: (text) => progress.push(text),
  }
}

const pullOf = (image: string, registryAuth: string | null = null) => ({ image, registryAuth })

test('two tasks share one pull, and both receive its progress', async (t) => {
  const stub = await StubEngine.open(t)
  const observers = [newObserver(), newObserver()] as const
  const done = observers.map((observer) => stub.images.ensure(pullOf('app:1'), observer))
  const { res } = await stub.pull(0)
  await eventually(() => {
    for (const { progress } of observers) {
      assert.deepEqual(progress, ['pulling app:1: 0 of 1 layers'])
    }
  })
  res.end('{"status":"Pull complete","id":"a"}\n')
  await Promise.all(done)
  assert.equal(stub.pulls.length, 1)
})

test('aborts a pull only when the last waiting task is cancelled', async (t) => {
  const stub = await StubEngine.open(t)
  const first = newObserver()
  const second = newObserver()
  const ends = [first, second].map((observer) =>
    assert.rejects(stub.images.ensure(pullOf('app:1'), observer), isEngineFault),
  )
  const pull = await stub.pull(0)
  first.controller.abort()
  await ends[0]
  assert.equal(pull.isAborted, false)
  second.controller.abort()
  await ends[1]
  await eventually(() => assert.equal(pull.isAborted, true))
})

test('sends credentials with a pull, and does not share it across credentials', async (t) => {
  const stub = await StubEngine.open(t)
  const done = [null, 'bWUK'].map((auth) =>
    stub.images.ensure(pullOf('app:1', auth), newObserver()),
  )
  const pulls = [await stub.pull(0), await stub.pull(1)]
  assert.deepEqual(new Set(pulls.map(({ auth }) => auth)), new Set([undefined, 'bWUK']))
  for (const { res } of pulls) res.end()
  await Promise.all(done)
})

test('classifies pull errors as permanent or retryable', async (t) => {
  const stub = await StubEngine.open(t)
  const cases = [
    ['manifest for app:1 not found: manifest unknown', false],
    ['pull access denied for app, repository does not exist', false],
    ['Get "http://127.0.0.1:5000/v2/": dial tcp 127.0.0.1:5000: connect: connection refused', true],
    ['Get "https://r.example/v2/": net/http: request canceled (Client.Timeout exceeded)', true],
    ['error parsing HTTP 403 response body: unexpected end of JSON input: ""', false],
    ['failed to resolve reference "r/app:1": r/app:1: not found', false],
    ['unexpected status from HEAD request to http://r/v2/app/manifests/1: 401 Unauthorized', false],
    ['unexpected status from HEAD request to http://r/v2/app/manifests/1: 403 Forbidden', false],
    ['could not fetch content descriptor sha256:1 from remote: not found', false],
    ['failed to resolve reference "r/app:1": failed to do request: connection refused', true],
    ['unexpected status from HEAD request to http://r/v2/app: 429 Too Many Requests', true],
    ['error from registry: authentication required', false],
    ['error from registry: access forbidden', false],
    ['error from registry: You have reached your unauthenticated pull rate limit.', true],
    ['received unexpected HTTP status: 503 Service Unavailable', true],
  ] as const
  for (const [at, [error, expected]] of cases.entries()) {
    const failure = stub.images
      .ensure(pullOf('app:1'), newObserver())
      .catch((fault: unknown) => fault)
    const { res } = await stub.pull(at)
    res.end(`${JSON.stringify({ error })}\n`)
    const fault = await failure
    assert.equal(isRetryable(fault), expected, error)
    assert.ok(isEngineFault(fault) && fault.fault.reason.includes(error))
  }
})

test('reports a stalled pull, and aborts it with a retryable error', async (t) => {
  const stub = await StubEngine.open(t)
  const observer = newObserver()
  const failure = stub.images.ensure(pullOf('app:1'), observer).catch((fault: unknown) => fault)
  const pull = await stub.pull(0)
  await eventually(() => assert.equal(observer.progress.length, 1))
  stub.clock.advance(12_000)
  assert.equal(observer.progress.at(-1), 'pulling app:1: 0 of 1 layers: no progress for 5 s')
  pull.res.write('{"status":"Downloading","id":"a"}\n')
  await eventually(() => assert.equal(observer.progress.at(-1), 'pulling app:1: 0 of 1 layers'))
  stub.clock.advance(170_000)
  assert.equal(pull.isAborted, false)
  stub.clock.advance(15_000)
  const fault = await failure
  assert.ok(isEngineFault(fault) && isRetryable(fault))
  assert.match(
    fault.fault.reason,
    /No such image: app:1, and it cannot be pulled: no progress for 18\d s/,
  )
  await eventually(() => assert.equal(pull.isAborted, true))
})

test('aborts a pull after 30 minutes although it makes progress', async (t) => {
  const stub = await StubEngine.open(t)
  const observer = newObserver()
  const failure = stub.images.ensure(pullOf('app:1'), observer).catch((fault: unknown) => fault)
  const { res } = await stub.pull(0)
  res.on('error', () => {})
  for (let minute = 0; minute < 30; minute++) {
    const { length } = observer.progress
    res.write(`{"status":"Downloading","id":"a","progressDetail":{"current":${minute}}}\n`)
    await eventually(() => assert.ok(observer.progress.length > length))
    stub.clock.advance(60_000)
  }
  const fault = await failure
  assert.ok(isEngineFault(fault) && isRetryable(fault))
  assert.match(fault.fault.reason, /not done after 30 minutes/)
})

test('a tag is pulled although it is present; a digest or an image id is not', async (t) => {
  const stub = await StubEngine.open(t)
  stub.hasImage = true
  const id = `sha256:${'a'.repeat(64)}`
  for (const image of [`app:1@${id}`, id, id.slice(7)]) {
    await stub.images.ensure(pullOf(image), newObserver())
  }
  assert.equal(stub.pulls.length, 0)
  const done = stub.images.ensure(pullOf('app:1', 'bWUK'), newObserver())
  const { res, auth } = await stub.pull(0)
  res.end()
  await done
  assert.equal(auth, 'bWUK')
})

test('the local image is used if the pull fails or the registry is silent for 10 s', async (t) => {
  const stub = await StubEngine.open(t)
  stub.hasImage = true
  stub.isRegistryResponding = false
  const refused = stub.images.ensure(pullOf('app:1'), newObserver())
  const { res } = await stub.pull(0)
  res.writeHead(500).end('{"message":"no basic auth credentials"}')
  await refused
  const silent = stub.images.ensure(pullOf('app:1'), newObserver())
  const pull = await stub.pull(1)
  stub.clock.advance(10_000)
  await silent
  await eventually(() => assert.equal(pull.isAborted, true))
})

test('a slow download of a newer image is awaited, a stalled one is not', async (t) => {
  const stub = await StubEngine.open(t)
  stub.hasImage = true
  const observer = newObserver()
  let isDone = false
  const done = stub.images.ensure(pullOf('app:1'), observer).then(() => (isDone = true))
  const { res } = await stub.pull(0)
  const report = async (megabytes: number): Promise<void> => {
    const progressDetail = { current: megabytes * 1e6, total: 9e6 }
    res.write(`${JSON.stringify({ status: 'Downloading', id: 'a', progressDetail })}\n`)
    await eventually(() =>
      assert.ok(observer.progress.at(-1)?.endsWith(`${megabytes}.0 of 9.0 MB`)),
    )
  }
  for (const megabytes of [1, 2, 3]) {
    await report(megabytes)
    stub.clock.advance(50_000)
  }
  assert.equal(isDone, false)
  stub.clock.advance(15_000)
  await done
})

test('a task does not rely on a pull that resolved the tag before the task existed', async (t) => {
  const stub = await StubEngine.open(t)
  const observer = newObserver()
  const first = stub.images.ensure(pullOf('app:1'), observer)
  await eventually(() => assert.equal(observer.progress.length, 1))
  const later = [newObserver(), newObserver()].map((each) =>
    stub.images.ensure(pullOf('app:1'), each),
  )
  stub.pulls[0]?.res.end()
  await first
  const { res } = await stub.pull(1)
  res.end()
  await Promise.all(later)
  assert.equal(stub.pulls.length, 2)
})

test("a failed pull reports the engine's message without dockerode's prefix", async (t) => {
  const stub = await StubEngine.open(t)
  stub.isRegistryResponding = false
  const failure = stub.images
    .ensure(pullOf('app:1'), newObserver())
    .catch((fault: unknown) => fault)
  const { res } = await stub.pull(0)
  res.writeHead(404).end('{"message":"app:1: not found"}')
  const fault = await failure
  assert.ok(isEngineFault(fault) && !isRetryable(fault))
  assert.equal(
    fault.fault.reason,
    'No such image: app:1, and it cannot be pulled: app:1: not found',
  )
})
