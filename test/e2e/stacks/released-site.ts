// A site that gets one release after another while a visitor keeps requesting it.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { connect } from 'node:tls'
import { sleep } from '#test/support/daemon.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl, type FakeIoOptions } from '#test/support/fakes/fake-io.ts'
import { getOver, postOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import { timeoutMs } from '../engines/scenario-context.ts'

/** The host for the site's `mesh.route`. */
export const releasedHost = 'released.test'
const httpsPort = 18_581

/** One request of the visitor. */
export interface SiteVisit {
  readonly path: string
  readonly atMs: number
  readonly durationMs: number
  /** The body of a response with status 200, or else what went wrong. */
  readonly answer: string
  /** The end of the body of a response with another status. */
  readonly errorPage?: string
}

/** The stack `released` behind the edge. */
export class ReleasedSite {
  readonly #fixture: EngineFixture
  readonly #host: string
  #requests = 0
  /** The time between two requests of the visitor. */
  pauseMs = 50
  /** Makes each request of the load a POST to this prefix and a unique number, instead of a GET for the first page. */
  postPrefix: string | null = null

  /** @param host - Another host, to visit a site that the caller deploys. */
  constructor(fixture: EngineFixture, host: string = releasedHost) {
    this.#fixture = fixture
    this.#host = host
  }

  /** Enables the edge on the ports that the visitor uses. */
  static async enableEdge(fixture: EngineFixture): Promise<void> {
    const [n1] = fixture.machines
    await ok(
      n1,
      'edge',
      'update',
      '--entrypoint-add',
      `web=${httpsPort - 1},websecure=${httpsPort}`,
    )
    await ok(n1, 'edge', 'enable')
  }

  /** Enables the edge, deploys the first release, and waits until every node answers with `answer`. */
  static async start(fixture: EngineFixture, file: string, answer: string): Promise<ReleasedSite> {
    await ReleasedSite.enableEdge(fixture)
    const site = new ReleasedSite(fixture)
    const { code, output } = await site.deploy(file)
    assert.equal(code, 0, output)
    await site.waitForAnswer(answer)
    return site
  }

  /** Waits until every node answers the first page with `answer`. */
  async waitForAnswer(answer: string): Promise<void> {
    await waitFor('every node serves the site', async () => {
      for (const _ of this.#fixture.machines) assert.equal(await this.get('/'), answer)
      return true
    })
  }

  /**
   * Deploys a file under open-loop load from a client that does not retry.
   *
   * @returns The outcome of the command, the visits, and their distinct answers in order.
   */
  release(file: string, ...flags: string[]) {
    return this.during(() => this.deploy(file, flags))
  }

  /** Runs an action under the same load as `release`, and adds the visits to its result. */
  async during<Result extends object>(action: () => Promise<Result>) {
    const started = [Promise.resolve(await this.#load())]
    const result = action()
    while (!(await Promise.race([result, sleep(this.pauseMs)]))) started.push(this.#load())

    const visits = await Promise.all([...started, this.#load()])
    return { ...(await result), visits, answers: [...new Set(visits.map(({ answer }) => answer))] }
  }

  /** Requests a path through the next node, and returns the answer. */
  async get(path: string): Promise<string> {
    return (await this.#visit(path)).answer
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const [n1] = this.#fixture.machines
    await ok(n1, 'stack', 'rm', 'released')
    await ok(n1, 'edge', 'disable')
  }

  /** Deploys a file without a visitor. */
  async deploy(input: string, flags: readonly string[] = [], io: FakeIoOptions = {}) {
    const { socketPath } = this.#fixture.machines[0].daemon
    const args = ['stack', 'deploy', '--resolve-image=never', ...flags, '-c', '-', 'released']
    const { code, out, err } = await meshctl(socketPath, args, { input, speedup: 1, ...io })
    return { code, err, output: out + err }
  }

  /** Sends the next request of the load. */
  #load(): Promise<SiteVisit> {
    if (this.postPrefix === null) return this.#visit()
    return this.#visit(`${this.postPrefix}${this.#requests}`, postOver)
  }

  /** Sends one request on a new connection, to each node in turn. */
  async #visit(path = '/', send = getOver): Promise<SiteVisit> {
    const { machines } = this.#fixture
    const atMs = performance.now()
    const outcome = await this.#fixture
      .connect(machines[this.#requests++ % machines.length] ?? machines[0], httpsPort)
      .then((socket) => startTls(socket, this.#host))
      .then((socket) => send(socket, { host: this.#host }, timeoutMs, path))
      .then(outcomeOf, (error: unknown) => ({ answer: String(error) }))
    return { path, atMs, durationMs: performance.now() - atMs, ...outcome }
  }
}

/** Words the figures of a load, for a test's diagnostic. */
export function describeVisits(visits: readonly SiteVisit[], goodAnswer: string): string {
  const failed = visits.filter(({ answer }) => answer !== goodAnswer).length
  const longestMs = Math.round(Math.max(...visits.map(({ durationMs }) => durationMs)))
  return `${failed} of ${visits.length} requests failed; the longest took ${longestMs} ms`
}

function outcomeOf({ status, body }: { readonly status: number; readonly body: string }) {
  if (status === 200) return { answer: body.trim() }
  return { answer: `status ${status}`, errorPage: body.slice(-300) }
}

/** Completes the handshake. On a socket from another process, a request that is written earlier often fails. */
async function startTls(socket: Socket, servername: string): Promise<Socket> {
  const secure = connect({ socket, servername, rejectUnauthorized: false })
  await once(secure, 'secureConnect')
  return secure
}
