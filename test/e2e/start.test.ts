import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { get as httpsGet } from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import type { DecisionKind } from '#model/traffic/state.ts'
import type { ClusterStats } from '#model/stats/stats-api.ts'
import { setSessionPriority } from '../runner/session-priority.ts'
import { runProgram, type ProgramOutput } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { DashboardSession, nextEvent } from '../support/dashboard-session.ts'
import { get, isConnectionRefused } from '../support/http.ts'
import { outputOf, succeeded } from '../support/meshctl.ts'

const root = join(import.meta.dirname, '../..')
const urls = [1, 2, 3].map((number) => `http://127.0.0.${number}:8080/`)
/** The longest time for which the ingress lets a request wait for a task. */
const maxWaitMs = 60_000

test('npm start serves on three addresses, prints commands that work, and leaves nothing behind', async () => {
  const temporary = mkdtempSync(join(tmpdir(), 'meshd-start-'))
  const child = spawn('npm', ['start'], {
    cwd: root,
    // Without a folder for its compile cache, npm's Node would leave that in TMPDIR.
    env: {
      NODE_COMPILE_CACHE: join(tmpdir(), 'meshd-compiled'),
      ...process.env,
      TMPDIR: temporary,
    },
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  // The three nodes share a session. This gives it the CPU share of three daemons of other tests.
  setSessionPriority(child.pid as number, -5)
  let output = ''
  child.stdout.on('data', (part: Buffer) => (output += part.toString()))
  child.stderr.on('data', (part: Buffer) => (output += part.toString()))
  const exited = new Promise<void>((resolve) => child.once('exit', () => resolve()))
  try {
    await waitFor(
      'the instructions are printed',
      () => {
        assert.equal(child.exitCode, null, output)
        return output.includes('Ctrl-C')
      },
      180_000,
    )
    const browser = await openDashboard(output)
    await assertServesOnEachNode()
    await assertServesSites()

    const { restart, deployBroken, stopNode } = suggestionsOf(output)
    await Promise.all([
      assertSurvivesRestart(output, restart).then(() =>
        assertSurvivesRelease(output, deployBroken),
      ),
      assertShowsTraffic(browser).then(() => assertTapShowsDemoTraffic(output)),
      assertHostCommandsDenied(output),
      assertCanaryFails(output),
      assertSleepsAndWakes(output),
    ])
    await assertSurvivesStop(output, stopNode)
  } finally {
    if (child.exitCode === null) process.kill(-(child.pid as number), 'SIGINT')
    await exited
  }
  for (const url of urls) {
    assert.ok(await isConnectionRefused(url), `${url} still accepts connections`)
  }
  // A child that was told to stop may take longer than npm.
  await waitFor(
    'no process is left',
    () => {
      assert.deepEqual(processesUnder(temporary), [])
      return true
    },
    30_000,
  )
  assert.deepEqual(readdirSync(temporary), [], 'a temporary folder is left')
  rmSync(temporary, { recursive: true, force: true })
})

/** Returns the printed commands, and checks that the whole output is short. */
function suggestionsOf(output: string) {
  const lines =
    output
      .slice(output.search(/^starting /m))
      .split(/(?<=Ctrl-C)/)[0]
      ?.split('\n') ?? []
  assert.ok(lines.length <= 15, output)
  const commands = lines.filter((line) => line.startsWith('    '))
  assert.equal(commands.length, 4, output)
  const [connect = '', restart = '', deployBroken = '', stopNode = ''] = commands
  return { connect, restart, deployBroken, stopNode }
}

/** Runs a command as in the user's other terminal, after the printed `export`. */
function inTerminal(output: string, command: string): Promise<ProgramOutput> {
  const script = `${suggestionsOf(output).connect}\n${command}`
  return runProgram('env', ['-C', root, 'sh', '-c', script], { timeoutMs: 150_000 })
}

const meshctl = (output: string, line: string): Promise<string> =>
  outputOf(inTerminal(output, `bin/meshctl ${line}`))

/** Runs a printed command, and checks that every request gets 200 meanwhile. */
async function whileServing(output: string, command: string): Promise<ProgramOutput> {
  const run = succeeded(inTerminal(output, command))
  do {
    for (const url of urls) assert.equal((await get(url, maxWaitMs)).status, 200)
  } while (!(await Promise.race([run, sleep(100)])))
  return run
}

async function assertSurvivesRestart(output: string, command: string): Promise<void> {
  const { stdout, stderr } = await whileServing(output, command)
  assert.match(stdout, /^demo: \d+ requests? waited for a task[^]*^task: /m)
  assert.doesNotMatch(stderr, /warning/)
  assert.match(await meshctl(output, 'service logs demo'), / 127\.0\.0\.1:\d+ GET \/ 200$/m)
}

async function assertSurvivesRelease(output: string, command: string): Promise<void> {
  const { stdout, stderr } = await whileServing(output, command)
  assert.match(stderr, /rolled back/)
  assert.match(stdout, /^task: /m)
}

async function assertSurvivesStop(output: string, command: string): Promise<void> {
  assert.match(await outputOf(inTerminal(output, command)), /converged[^]*^task: /m)
  await waitFor('node3 has stopped', () => isConnectionRefused('http://127.0.0.3:8080/'), 60_000)

  const nodes = new Set<string | undefined>()
  await waitFor('the tasks of both other nodes respond', async () => {
    for (const url of urls.slice(0, 2)) {
      const { status, fields } = await get(url)
      assert.equal(status, 200)
      nodes.add(fields['node'])
    }
    return nodes.size === 2
  })
}

/** Repeats `act` until the cluster has made a decision about a service. */
async function untilDecision(
  output: string,
  service: string,
  kind: DecisionKind,
  act?: () => Promise<unknown>,
): Promise<void> {
  using client = new MeshClient({ kind: 'unix', path: /unix:\/\/(\S+)/.exec(output)?.[1] ?? '' })
  const hasDecided = async (): Promise<boolean> => {
    await act?.()
    const { Decisions } = await client.call('GET /services/{}/traffic', service)
    return Decisions.some(({ Kind }) => Kind === kind)
  }
  await waitFor(`${service} has the decision ${kind}`, hasDecided, 150_000)
}

const createSite = (output: string, name: string, label: string): Promise<string> =>
  meshctl(
    output,
    `service create --name ${name} --route ${name}.localhost:80 --label ${label} meshd/whoami`,
  )

async function assertCanaryFails(output: string): Promise<void> {
  await createSite(output, 'release', 'mesh.canary=50%:1m')
  await meshctl(output, 'service update --detach --env-add WHOAMI_STATUS=500 release')
  await untilDecision(output, 'release', 'canary-failed', () => visit(siteOf('release')))
}

async function assertSleepsAndWakes(output: string): Promise<void> {
  await createSite(output, 'sleepy', 'mesh.sleep=15s')
  await untilDecision(output, 'sleepy', 'sleep')
  // The task still answers for a moment after the decision, so the first request may wake nothing.
  await untilDecision(output, 'sleepy', 'wake', () => visit(siteOf('sleepy')))
  assert.equal((await visit(siteOf('sleepy'))).status, 200)
}

async function openDashboard(output: string): Promise<DashboardSession> {
  const browser = new DashboardSession(/http:\S+#token=[^&\s]+/.exec(output)?.[0] ?? '')
  assert.equal(await browser.signIn(), 200)
  const stream = browser.watch()
  const { Nodes, Services } = (await nextEvent(stream)).data
  await stream.return()
  assert.deepEqual([Nodes?.length, Services?.length], [3, 4])
  assert.deepEqual(Services?.flatMap(({ Stack }) => Stack ?? []).sort(), ['blog', 'shop', 'shop'])
  return browser
}

async function assertShowsTraffic(browser: DashboardSession): Promise<void> {
  // The start sends each site too few requests for this rate.
  await waitFor(
    'the demo and both sites have requests',
    async () => {
      const stats = JSON.parse((await browser.call('/api/mesh/stats')).body) as ClusterStats
      const names = ['demo', 'blog_web', 'shop_web']
      const sites = stats.Services.filter(({ Name }) => names.includes(Name))
      const rates = sites.map(({ Traffic }) => Traffic?.Http?.RequestsPerSecond ?? 0)
      return rates.filter((rate) => rate > 0.4).length === names.length
    },
    120_000,
  )
}

async function assertServesOnEachNode(): Promise<void> {
  const tasks = new Set<string | undefined>()
  for (const url of urls) {
    const { status, fields } = await get(url)
    assert.equal(status, 200)
    assert.match(fields['client'] ?? '', /^127\.\d+\.\d+\.\d+:\d+$/)
    tasks.add(fields['task'])
  }
  assert.equal(tasks.size, 1)
}

const siteOf = (name: string): URL => new URL(`https://${name}.localhost:8443`)

async function assertServesSites(): Promise<void> {
  const sites = ['blog', 'shop', 'admin'].map(siteOf)
  const anonymous = await Promise.all(sites.map((site) => visit(site)))
  assert.deepEqual(
    anonymous.map(({ status }) => status),
    [200, 200, 401],
  )

  const loggedIn = await Promise.all(sites.map((site) => visit(site, 'demo:demo')))
  assert.deepEqual(
    loggedIn.map(({ status }) => status),
    [200, 200, 200],
  )
  assert.equal(new Set(loggedIn.map(({ task }) => task)).size, 3)
}

async function visit({ host, port }: URL, auth?: string) {
  const options = { host: '127.0.0.1', port, headers: { host }, auth, rejectUnauthorized: false }
  const [response] = (await once(httpsGet(options), 'response')) as [IncomingMessage]
  return { status: response.statusCode, task: /^task: (.+)$/m.exec(await text(response))?.[1] }
}

async function assertTapShowsDemoTraffic(output: string): Promise<void> {
  await waitFor('tap has the slow path and the refusal', async () => {
    const stdout = await meshctl(output, 'tap --no-stream')
    assert.match(stdout, / 200 .* 127\.0\.0\.100 GET shop\.localhost\/slow\?demo= .*answer=/)
    assert.match(stdout, / 401 .* 127\.0\.0\.100 GET admin\.localhost\/\?demo= .*middleware=/)
    return true
  })
}

async function assertHostCommandsDenied(output: string): Promise<void> {
  const { code, stderr } = await inTerminal(
    output,
    'bin/meshctl service create -d alpine sh -c true',
  )
  assert.equal(code, 1)
  assert.match(stderr, /--allow-host-commands/)
}

/** Returns the processes whose command line or standard output refers to `folder`. */
function processesUnder(folder: string): string[] {
  const pids = readdirSync('/proc').filter((name) => /^\d+$/.test(name))
  return pids.filter((pid) => {
    const descriptor = `/proc/${pid}/fd/1`
    try {
      if (!existsSync(`/proc/${pid}/cmdline`)) return false
      const line = readFileSync(`/proc/${pid}/cmdline`, 'utf8')
      return line.includes(folder) || readlinkSync(descriptor).startsWith(folder)
    } catch {
      return false
    }
  })
}
