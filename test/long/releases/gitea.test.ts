// Restarts of Gitea on SQLite, with one replica and a volume, under a client that does not retry.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, before, describe, test, type TestContext } from 'node:test'
import { connect } from 'node:tls'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { execInTask, killTask, waitForSingleTask } from '#test/e2e/engines/scenario-context.ts'
import { sleep } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl, type FakeIoOptions } from '#test/support/fakes/fake-io.ts'
import { ok } from '#test/support/meshctl.ts'
import { giteaImages } from '../guides/gitea-images.ts'
import { place } from './interruptions.ts'

const image = 'gitea/gitea:1.25.5-rootless'
const service = 'released_web'
const issuesPath = '/api/v1/repos/ada/notes/issues'
const pauseMs = 250

/** What a broken release does to its data before it starts. */
const migrations = {
  crashes: 'echo garbage >/var/lib/gitea/data/gitea.db',
  // The first page then leads to the list of repositories, whose rows Gitea cannot read.
  'answers 500': `printf "[server]\\nLANDING_PAGE=explore\\n" >>/etc/gitea/app.ini; sqlite3 /var/lib/gitea/data/gitea.db "update repository set topics = char(123)"`,
}

const fileOf = (version: number, migration = 'true'): string => `
services:
  web:
    image: ${image}
    command: [sh, -c, '${migration}; exec /entrypoint.sh']
    environment:
      GITEA__database__DB_RETRIES: 1
      VERSION: ${version}
      GITEA__database__DB_TYPE: sqlite3
      GITEA__security__INSTALL_LOCK: 'true'
    volumes: ['data:/var/lib/gitea', 'config:/etc/gitea']
    deploy:
      labels: { mesh.route: 'git.test:3000' }
volumes: { data: {}, config: {} }
`

/** One request of the client. A POST creates an issue with this title. */
interface Visit {
  readonly title: string | null
  readonly atMs: number
  readonly durationMs: number
  /** 0 if there was no response. */
  readonly status: number
}

describe('restarts of Gitea with one replica and a volume', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let token = ''
  let requests = 0

  async function send(machine: Machine, path: string, body?: object) {
    const plain = await fixture.connect(machine, 443)
    const socket = connect({ socket: plain, servername: 'git.test', rejectUnauthorized: false })
    await once(socket, 'secureConnect')

    const headers = { authorization: `token ${token}`, 'content-type': 'application/json' }
    const method = body === undefined ? 'GET' : 'POST'
    const options = { host: 'git.test', method, path, headers, createConnection: () => socket }
    const outgoing = request(options).end(JSON.stringify(body))
    // A reset after the head is reported twice. It counts if it cuts the body, which `text` notices.
    outgoing.on('error', () => {})
    const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
    return { status: response.statusCode ?? 0, body: await text(response) }
  }

  /** Sends a GET or a POST, to each node in turn. */
  async function visit(): Promise<Visit> {
    const number = requests++
    const machine = fixture.machines[number % fixture.machines.length] ?? assert.fail()
    const title = number % 2 === 0 ? null : `note ${number}`
    const atMs = performance.now()
    const sent = title === null ? send(machine, '/') : send(machine, issuesPath, { title })
    const { status } = await sent.catch(() => ({ status: 0 }))
    return { title, atMs, durationMs: performance.now() - atMs, status }
  }

  async function storedTitles(): Promise<string[]> {
    const titles: string[] = []
    for (let page = 1; ; page++) {
      const { body } = await send(fixture.machines[0], `${issuesPath}?limit=50&page=${page}`)
      const issues = JSON.parse(body) as { readonly title: string }[]
      if (issues.length === 0) return titles
      titles.push(...issues.map(({ title }) => title))
    }
  }

  /**
   * Runs an action under load until another task serves. Checks that each POST that succeeded is
   * stored once, and returns the requests that failed.
   */
  async function failuresDuring(t: TestContext, action: () => Promise<unknown>): Promise<Visit[]> {
    const { task } = await waitForSingleTask(fixture, service)
    const replaced = action().then(() =>
      waitFor('another task runs', async () => {
        return (await waitForSingleTask(fixture, service)).task.ID !== task.ID
      }),
    )
    const done = replaced.then(visit)
    const started: Promise<Visit>[] = []
    while (!(await Promise.race([done, sleep(pauseMs)]))) started.push(visit())
    const visits = await Promise.all([...started, done])

    const longestMs = Math.max(...visits.map(({ durationMs }) => durationMs))
    const failures = visits.filter(({ status }) => status !== 200 && status !== 201)
    t.diagnostic(
      `${failures.length} of ${visits.length} requests failed; the longest took ${Math.round(longestMs)} ms`,
    )
    const stored = await storedTitles()
    assert.equal(new Set(stored).size, stored.length, 'no POST is stored twice')
    for (const { title, status } of visits) {
      if (title !== null && status === 201) assert.ok(stored.includes(title), title)
    }
    return failures
  }

  async function run(
    args: readonly string[],
    exitCode: number,
    io: FakeIoOptions,
  ): Promise<string> {
    const { socketPath } = fixture.machines[0].daemon
    const { code, out, err } = await meshctl(socketPath, args, { speedup: 1, ...io })
    assert.equal(code, exitCode, out + err)
    return out + err
  }

  function deploy(input: string, exitCode = 0, io: FakeIoOptions = {}): Promise<string> {
    const args = ['stack', 'deploy', '--resolve-image=never', '-c', '-', 'released']
    return run(args, exitCode, { input, ...io })
  }

  before(async () => {
    // Two nodes are workers, because a worker knows less about the tasks than a manager.
    // With live restore, which Docker does not use by default, a task would outlive its engine.
    const options = { place, engineFlags: ['--live-restore=false'] }
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'system', 'current'], options))
    const contents = (await giteaImages())[image] ?? assert.fail()
    await importImage(fixture, image, {
      ...contents,
      programs: [...(contents.programs ?? []), 'sqlite3'],
    })
    await ok(fixture.machines[0], 'edge', 'enable')
    await deploy(fileOf(1))

    const account = ['--username=ada', '--password=long-enough', '--email=ada@example.com']
    const create = ['admin', 'user', 'create', '--admin', '--access-token', ...account]
    const output = await execInTask(await waitForSingleTask(fixture, service), 'gitea', ...create)
    token = /\b[0-9a-f]{40}\b/.exec(output)?.[0] ?? assert.fail(output)
    const repository = await send(fixture.machines[0], '/api/v1/user/repos', { name: 'notes' })
    assert.equal(repository.status, 201, repository.body)
  })
  after(() => scope.disposeAsync())

  test('an update fails no request, and the deploy says how long visitors waited', async (t) => {
    let output = ''
    assert.deepEqual(await failuresDuring(t, async () => (output = await deploy(fileOf(2)))), [])
    assert.match(output, /released_web: \d+ requests waited for a task/)
  })

  test('a release that damages the data and crashes replaces nothing, and its one command ends the outage', async (t) => {
    const { engine } = (await waitForSingleTask(fixture, service)).machine
    const database = join(engine?.volumeDir('released_data') ?? '', '_data/data/gitea.db')

    const failures = await failuresDuring(t, async () => {
      const output = await deploy(fileOf(3, migrations.crashes), 1)
      assert.equal(await readFile(database, 'utf8'), 'garbage\n')

      const [codeOnly = '', command = '', ...others] = output.match(/(?<=`meshctl )[^`]*/g) ?? []
      assert.match(codeOnly, /^stack rollback --to \d+ released$/, output)
      assert.match(command, /^stack rollback --data --to \d+ released$/, output)
      assert.deepEqual(others, [], output)
      await run(command.split(' '), 0, { isTerminal: true, line: 'y' })
    })
    assert.deepEqual(failures, [])
  })

  test('a release that damages the data and answers 500 fails no request if a person answers after five seconds', async (t) => {
    const file = fileOf(3, migrations['answers 500'])
    const person = { isTerminal: true, line: 'd', lineDelayMs: 5000 }
    assert.deepEqual(await failuresDuring(t, () => deploy(file, 7, person)), [])
  })

  test('a restart of the engine fails no request', async (t) => {
    const { engine } = (await waitForSingleTask(fixture, service)).machine
    const restart = async () => {
      await engine?.shutDown()
      await engine?.restart()
    }
    assert.deepEqual(await failuresDuring(t, restart), [])
  })

  test('a move of the volumes fails no request', async (t) => {
    const { machine } = await waitForSingleTask(fixture, service)
    const target = fixture.machines.find((other) => other !== machine)?.name ?? ''
    const move = () => ok(fixture.machines[0], 'volume', 'move', 'released_data', target)
    assert.deepEqual(await failuresDuring(t, move), [])
  })

  test('after kill -9, only requests that the task had received fail', async (t) => {
    let killedAtMs = 0
    const failures = await failuresDuring(t, async () => {
      await killTask(await waitForSingleTask(fixture, service))
      killedAtMs = performance.now()
    })
    assert.deepEqual(
      failures.filter(({ atMs, status }) => atMs > killedAtMs || status !== 502),
      [],
    )
  })
})
