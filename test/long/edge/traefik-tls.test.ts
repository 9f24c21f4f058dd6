// Gives one dynamic file with client certificates to Traefik 3 and to meshd, and compares which clients
// they admit, what the task is told, and their access logs.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import {
  accessLinesOf,
  addressOf,
  admittedBy,
  clients,
  dynamicFile,
  getOnce,
  modes,
  openHttp2,
  startEdge,
  TlsClient,
  type TlsProxy,
} from '#test/src/ingress/entry-point/client-certificate-cases.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { eventually } from '#test/support/eventually.ts'

const program = await condaProgram('traefik')

async function startTraefik(
  t: TestContext,
  format = 'common',
): Promise<TlsProxy & { log: string }> {
  const dir = mkdtempSync(join(tmpdir(), 'traefik-tls-'))
  const proxy = { host: '127.0.0.1', port: await freePort(), log: join(dir, 'access.log') }
  writeFileSync(join(dir, 'dynamic.yml'), JSON.stringify(dynamicFile()))
  const flags = [
    `--entryPoints.main.address=${proxy.host}:${proxy.port}`,
    `--providers.file.filename=${join(dir, 'dynamic.yml')}`,
    `--accessLog.filePath=${proxy.log}`,
    `--accessLog.format=${format}`,
    ...['User-Agent', 'Referer'].map((name) => `--accessLog.fields.headers.names.${name}=keep`),
    '--global.checkNewVersion=false',
  ]
  const child = spawn(program, flags, { stdio: 'ignore', env: { ...process.env, TZ: 'UTC' } })
  t.after(() => {
    child.kill('SIGKILL')
    rmSync(dir, { recursive: true })
  })
  await eventually(
    async () => assert.equal((await getOnce(proxy, 'open.test')).status, 200),
    60_000,
  )
  return proxy
}

test('both admit the same clients, tell the task the same, and answer 421 alike', async (t) => {
  const traefik = await startTraefik(t)
  const meshd = addressOf(await startEdge(t))
  for (const [mode, [, admitted]] of Object.entries(modes)) {
    for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
      assert.deepEqual(await admittedBy(traefik, `${mode}.test`, { maxVersion }), admitted, mode)
    }
  }
  const names = ['open', 'request', 'optional', 'strict', 'modern'].map((name) => `${name}.test`)
  for (const client of [clients.none, clients.ann, clients.bob, clients.foreign]) {
    for (const [name, host] of ['', ...names].flatMap((one) =>
      names.map((to) => [one, to] as const),
    )) {
      const [theirs, ours] = await Promise.all(
        [traefik, meshd].map(async (proxy) => {
          const { status, body } = await getOnce(proxy, name, client, host)
          return status === 200 ? body : status
        }),
      )
      assert.equal(ours, theirs, `${name} ${host}`)
    }
  }
})

async function sendRequests(t: TestContext, proxy: TlsProxy): Promise<void> {
  const fields = { referer: 'https://r.test/', 'user-agent': 'agent/1 (x)' }
  using client = new TlsClient(proxy, 'open.test')
  await client.get('open.test:8443', '/x//b/../%63?q=1&r=%20', fields)
  await client.get('login.test', '/x', { authorization: `Basic ${btoa('ann:wrong')}` })
  await client.get('none.test', '/x', fields)
  await openHttp2(t, proxy, 'strict.test', clients.bob).statusOf('strict.test', '/x')
}

/** Masks what differs from run to run, and the size of the proxies' own error texts. */
const comparable = {
  common: (line: string): unknown =>
    line
      .replace(/^\S+|\[\d\d\/\w{3}\/\d{4}(?::\d\d){3} \+0000\]|\d+ms$/g, '*')
      .replace(/" \d+ "/, '" * "')
      .replace(/" (40\d) \d+/, '" $1 *'),
  json(line: string): unknown {
    // Traefik has this field only in lines without a response of the task, where it is always 0.
    const { GzipRatio: _, ...all } = JSON.parse(line) as Record<string, unknown>
    // Only the edge has these.
    const { Reason: _reason, 'request_X-Request-Id': _id, ...fields } = all
    const varies = /^(?:Client(?:Addr|Host|Port)|.*Duration|Overhead|RequestCount|Start.*|time)$/
    return Object.entries(fields).map(([key, value]) => {
      const isOwnText = key === 'DownstreamContentSize' && fields['DownstreamStatus'] !== 200
      return [key, varies.test(key) || isOwnText ? typeof value : value]
    })
  },
}

for (const format of ['common', 'json'] as const) {
  test(`both write the same lines in the ${format} format`, async (t) => {
    const traefik = await startTraefik(t, format)
    const meshd = await startEdge(t, dynamicFile(), format)
    for (const proxy of [traefik, addressOf(meshd)]) await sendRequests(t, proxy)
    const theirs = await eventually(() => {
      const lines = readFileSync(traefik.log, 'utf8')
        .split('\n')
        .filter((line) => line.includes('/x'))
      assert.equal(lines.length, 4)
      return lines
    })
    assert.deepEqual(
      (await accessLinesOf(meshd, 4)).map(comparable[format]),
      theirs.map(comparable[format]),
    )
  })
}
