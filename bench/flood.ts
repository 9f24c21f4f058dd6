// Crawlers flood a slow site that has `mesh.max-requests`. The site is gunicorn with two workers, and
// each page takes 100 ms.

import { writeFileSync } from 'node:fs'
import { Agent, get, type RequestOptions } from 'node:http'
import { join } from 'node:path'
import { DaemonCluster, sleep } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { formatSpread, type Result } from './result.ts'

const port = 18_047
const workers = 2
const pageMs = 100
const crawlers = 400
/** Every client gives up after this time. */
const patienceMs = 5000
const visitGapMs = 300
/** The site counts as back when a new visitor gets a page within this time. */
const recoveredMs = 1000
const maxRecoveryMs = 120_000

const application = `import time
def app(environ, start_response):
    time.sleep(${pageMs / 1000})
    start_response('200 OK', [('Content-Length', '2')])
    return [b'ok']
`

/** One request, with monotonic times. */
interface Visit {
  readonly isServed: boolean
  readonly endMs: number
  readonly durationMs: number
}

/** @param seconds - How long the visitors try. The flood has filled every queue before they begin. */
export async function measureFlood({ seconds }: { readonly seconds: number }): Promise<Result[]> {
  await using cluster = new DaemonCluster()
  const node = await cluster.startNode('manager')
  const site = { host: node.address, port }

  writeFileSync(join(cluster.dir, 'app.py'), application)
  const labels = [`mesh.ingress.${port}.protocol=http`, `mesh.max-requests=${2 * workers}`]
  const flags = ['--name=slow', `--publish=${port}:80`, ...labels.map((it) => `--label=${it}`)]
  const command = `exec gunicorn --chdir ${cluster.dir} -w ${workers} -b $HOST:$PORT app:app`
  await ok(node, 'service', 'create', ...flags, 'gunicorn', 'sh', '-c', command)
  await waitFor('the site responds', async () => (await visit(site)).isServed)

  const fromMs = performance.now() + 3 * patienceMs
  const toMs = fromMs + 1000 * seconds
  const [returning, first, ...crawled] = await Promise.all([
    visitDuring(fromMs, toMs, { ...site, headers: { cookie: 'session=1' } }),
    visitDuring(fromMs, toMs, site),
    ...Array.from({ length: crawlers }, (_, index) => crawl(site, index, toMs)),
  ])

  const floodEndMs = performance.now()
  const isBack = async (): Promise<boolean> => (await visit(site, recoveredMs)).isServed
  await waitFor('the site is back', isBack, maxRecoveryMs)
  const recoveryMs = performance.now() - floodEndMs

  const served = [returning, first, ...crawled].flat().filter(({ isServed }) => isServed)
  const pages = served.filter(({ endMs }) => endMs >= fromMs && endMs < toMs).length
  const capacity = (workers * (toMs - fromMs)) / pageMs
  return [
    {
      name: "a returning visitor's requests that are served",
      value: percentServed(returning),
      unit: '%',
      target: { atLeast: 95 },
      spread: `in ms: ${formatSpread(returning.map(({ durationMs }) => durationMs))}`,
    },
    { name: "a new visitor's requests that are served", value: percentServed(first), unit: '%' },
    {
      name: "the site's capacity that reaches a client",
      value: (100 * pages) / capacity,
      unit: '%',
    },
    {
      name: 'from the end of the flood until the site is back',
      value: recoveryMs / 1000,
      unit: 's',
      target: { atMost: 3 },
    },
  ]
}

const percentServed = (visits: readonly Visit[]): number =>
  (100 * visits.filter(({ isServed }) => isServed).length) / visits.length

/** Sends requests at a fixed rate, whatever becomes of the earlier requests. */
async function visitDuring(fromMs: number, toMs: number, site: RequestOptions): Promise<Visit[]> {
  const visits: Promise<Visit>[] = []
  await sleep(fromMs - performance.now())
  while (performance.now() < toMs) {
    visits.push(visit(site))
    await sleep(visitGapMs)
  }
  return Promise.all(visits)
}

/** Sends one request after another, at most one a second, from a loopback address of the crawler's own. */
async function crawl(site: RequestOptions, index: number, toMs: number): Promise<Visit[]> {
  const agent = new Agent({ keepAlive: true })
  const localAddress = `127.${2 + (index >> 8)}.${index & 255}.9`
  const visits: Visit[] = []
  await sleep((index * patienceMs) / crawlers)
  while (performance.now() < toMs) {
    const [done] = await Promise.all([visit({ ...site, agent, localAddress }), sleep(1000)])
    visits.push(done)
  }
  agent.destroy()
  return visits
}

function visit(site: RequestOptions, timeoutMs = patienceMs): Promise<Visit> {
  const startMs = performance.now()
  return new Promise((resolve) => {
    const end = (isServed: boolean): void => {
      const endMs = performance.now()
      resolve({ isServed, endMs, durationMs: endMs - startMs })
    }
    const options = { agent: false, signal: AbortSignal.timeout(timeoutMs), ...site }
    const request = get(options, (response) => {
      response.on('close', () => end(response.complete && response.statusCode === 200)).resume()
    })
    request.on('error', () => end(false))
  })
}
