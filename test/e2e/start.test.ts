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
import type { ClusterStats } from '#model/stats/stats-api.ts'
import { setSessionPriority } from '../runner/session-priority.ts'
import { runProgram } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { DashboardSession, nextEvent } from '../support/dashboard-session.ts'
import { get, isConnectionRefused } from '../support/http.ts'

const root = join(import.meta.dirname, '../..')
const urls = [1, 2, 3].map((number) => `http://127.0.0.${number}:8080/`)

test('npm start serves on three addresses, prints example commands, and leaves nothing behind', async () => {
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
    await assertDashboardShowsTraffic(output)
    await assertServesAsPrinted(output)
    await assertServesSites(output)
    await assertTapShowsDemoTraffic(output)
    await assertHostCommandsDenied(output)
    await waitFor(
      'a bad canary is rolled back, and a site sleeps and wakes',
      () => /^release: rolled back because/m.test(output) && /^sleepy: woke after/m.test(output),
      150_000,
    )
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

async function assertDashboardShowsTraffic(output: string): Promise<void> {
  const browser = new DashboardSession(/http:\S+#token=[^&\s]+/.exec(output)?.[0] ?? '')
  assert.equal(await browser.signIn(), 200)
  const stream = browser.watch()
  const { Nodes, Services } = (await nextEvent(stream)).data
  await stream.return()
  assert.deepEqual([Nodes?.length, Services?.length], [3, 6])
  assert.deepEqual(Services?.flatMap(({ Stack }) => Stack ?? []).sort(), ['blog', 'shop', 'shop'])
  // The start sends each site too few requests for this rate.
  await waitFor(
    'both sites have traffic',
    async () => {
      const stats = JSON.parse((await browser.call('/api/mesh/stats')).body) as ClusterStats
      const sites = stats.Services.filter(({ Name }) => ['blog_web', 'shop_web'].includes(Name))
      const rates = sites.map(({ Traffic }) => Traffic?.Http?.RequestsPerSecond ?? 0)
      return rates.filter((rate) => rate > 0.4).length === 2
    },
    120_000,
  )
}

async function assertServesAsPrinted(output: string): Promise<void> {
  const nodes = new Set<string>()
  const tasks = new Set<string>()
  for (const url of [...urls, ...urls, ...urls, ...urls]) {
    const { status, fields } = await get(url)
    assert.equal(status, 200)
    assert.match(fields['client'] ?? '', /^127\.\d+\.\d+\.\d+:\d+$/)
    nodes.add(fields['node'] ?? '')
    tasks.add(fields['task'] ?? '')
  }
  assert.ok(nodes.size >= 2 && tasks.size >= 2, `responses came from ${[...nodes].join(', ')} only`)
  for (const url of urls) assert.ok(output.includes(url.slice(0, -1)), `${url} is not named`)
  const commands = output.split('\n').filter((line) => /^\s+(?:\S*meshctl|curl|docker) /.test(line))
  assert.ok(commands.length >= 3, `expected three example commands:\n${output}`)
}

async function assertServesSites(output: string): Promise<void> {
  const sites = [...output.matchAll(/^\s+(https:\S+)/gm)].map(([, url]) => new URL(url ?? ''))
  assert.equal(new Set(sites.map(({ port }) => port)).size, 1, output)
  const login = /log in as (\S+)\)/.exec(output)?.[1]

  const anonymous = await Promise.all(sites.map((site) => visit(site)))
  assert.deepEqual(
    anonymous.map(({ status }) => status),
    [200, 200, 401],
  )

  const loggedIn = await Promise.all(sites.map((site) => visit(site, login)))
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
  const host = /export MESH_HOST=(\S+)\n.*meshctl tap$/m.exec(output)?.[1] ?? assert.fail(output)
  await waitFor('tap has the slow path and the refusal', async () => {
    const { stdout } = await runProgram(join(root, 'bin/meshctl'), [
      '-H',
      host,
      'tap',
      '--no-stream',
    ])
    assert.match(stdout, / 200 .* 127\.0\.0\.100 GET shop\.localhost\/slow\?demo= .*answer=/)
    assert.match(stdout, / 401 .* 127\.0\.0\.100 GET admin\.localhost\/\?demo= .*middleware=/)
    return true
  })
}

async function assertHostCommandsDenied(output: string): Promise<void> {
  const hosts = [...output.matchAll(/^\s*export MESH_HOST=(\S+)$/gm)].map(([, host]) => host ?? '')
  assert.equal(hosts.length, 1, output)
  const create = ['-H', ...hosts, 'service', 'create', '-d', 'alpine', 'sh', '-c', 'true']
  const { code, stderr } = await runProgram(join(root, 'bin/meshctl'), create)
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
