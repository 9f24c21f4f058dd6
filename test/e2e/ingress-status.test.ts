import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { connect, createServer, type Server } from 'node:net'
import { dirname, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import type { ClusterStats, ServiceHistory } from '#model/stats/stats-api.ts'
import { selfSigned } from '../support/acme/key-pairs.ts'
import { callApi } from '../support/api-server.ts'
import { DaemonCluster, type Daemon } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { get } from '../support/http.ts'
import { alertQueries, dashboardQueries, findUnknownNames } from '../support/monitoring-queries.ts'

const port = 18053
const url = (daemon: Daemon): string => `http://${daemon.address}:${port}/`

interface IngressRow {
  readonly Node: string
  readonly Port: string
  readonly Mode: string
  readonly Service: string
  readonly Tasks: string
  readonly Bound: string
  readonly Listening: string
  readonly Warnings: string
}

async function listIngress(daemon: Daemon): Promise<IngressRow[]> {
  const { code, stdout, stderr } = await daemon.meshctl('ingress', 'ls', '--format', 'json')
  assert.equal(code, 0, stderr)
  const lines = stdout.split('\n').filter((line) => line !== '')
  return lines.map((line) => JSON.parse(line) as IngressRow)
}

const rowOf = async (daemon: Daemon, node: string): Promise<IngressRow | undefined> =>
  (await listIngress(daemon)).find((line) => line.Node === node)

async function scrape(daemon: Daemon): Promise<Map<string, number>> {
  const { status, text } = await callApi(daemon.socketPath, { method: 'GET', path: '/metrics' })
  assert.equal(status, 200)
  const series = text.split('\n').filter((line) => line !== '' && !line.startsWith('#'))
  return new Map(
    series.map((line) => {
      const at = line.lastIndexOf(' ')
      return [line.slice(0, at), Number(line.slice(at + 1))]
    }),
  )
}

async function getJson<Body>({ socketPath }: Daemon, path: string): Promise<Body> {
  const { status, text } = await callApi(socketPath, { method: 'GET', path })
  assert.equal(status, 200, text)
  return JSON.parse(text) as Body
}

describe('ingress status, metrics and access log, on a manager and two workers', () => {
  const cluster = new DaemonCluster('127.0.53')
  const nodes: Daemon[] = []
  const at = (index: number): Daemon => nodes[index] as Daemon
  let squatter: Server

  before(async () => {
    // Another program binds the port on the last worker before the ingress can.
    squatter = createServer((socket) => socket.destroy()).listen(port, '127.0.53.3')
    await cluster.startNode('manager')
    await cluster.startNode('worker', { flags: ['--metrics-addr', '127.0.53.2:9323'] })
    await cluster.startNode('worker')
    nodes.push(...cluster.daemons)
    const created = await at(0).meshctl(
      ...['service', 'create', '--name', 'web', '--replicas', '2', '--detach'],
      ...['--label', `mesh.ingress.${port}.protocol=http`, '--publish', `${port}:80`],
      ...['--label', `mesh.ingress.${port}.access-log=all`],
      'meshd/whoami',
    )
    assert.equal(created.code, 0, created.stderr)
    for (const node of [at(0), at(1)]) {
      await waitFor(`${node.address} responds`, async () => {
        return (await get(url(node))).status === 200
      })
    }
  })
  after(async () => {
    squatter.close()
    await cluster[Symbol.asyncDispose]()
  })

  test('ingress ls lists each port on each node, and warns of a port conflict', async () => {
    await waitFor('n3 warns', async () => {
      const warnings = (await rowOf(at(0), 'n3'))?.Warnings ?? ''
      return /^"another program listens at 127\.0\.53\.3" \(try: [^;]+\)$/.test(warnings)
    })
    await waitFor('both tasks are ready', async () => {
      return (await listIngress(at(0))).every(({ Tasks }) => Tasks === '2')
    })
    // Each ingress reports its listeners once a second, on an independent timer.
    await waitFor('the other nodes report the port as bound', async () => {
      return (await listIngress(at(0))).filter(({ Bound }) => Bound === 'yes').length >= 2
    })
    const rows = (await listIngress(at(0))).map((line) => [
      ...[line.Node, line.Port, line.Mode, line.Service, line.Bound, line.Listening],
    ])
    assert.deepEqual(rows, [
      ['n1', `${port}/tcp`, 'http', 'web', 'yes', '127.0.53.1'],
      ['n2', `${port}/tcp`, 'http', 'web', 'yes', '127.0.53.2'],
      ['n3', `${port}/tcp`, 'http', 'web', 'no', ''],
    ])
    squatter.close()
    await waitFor('n3 has bound the port', async () => {
      const line = await rowOf(at(0), 'n3')
      return line?.Bound === 'yes' && line.Warnings === ''
    })
    await waitFor('n3 responds', async () => (await get(url(at(2)))).status === 200)
  })

  test('ingress ls on a worker fails with the address of a manager', async () => {
    const { code, stderr } = await at(1).meshctl('ingress', 'ls')
    assert.notEqual(code, 0)
    assert.match(stderr, /127\.0\.53\.1:2377/)
  })

  test('the metrics of each node count its requests, task connections and tunnels', async () => {
    const entry = `{service="web",port="${port}",protocol="tcp"}`
    for (const node of nodes) {
      const before = (await scrape(node)).get(`meshd_http_requests_total${entry}`) ?? 0
      for (let sent = 0; sent < 10; sent++) assert.equal((await get(url(node))).status, 200)
      // Counters lag, so `before` may miss earlier requests and the result may be higher.
      await waitFor(`${node.address} counts`, async () => {
        const now = await scrape(node)
        return (now.get(`meshd_http_requests_total${entry}`) ?? 0) >= before + 10
      })
    }
    const all = await Promise.all(nodes.map((node) => scrape(node)))
    const taskSeries = all.flatMap((series) =>
      [...series].filter(([name]) => name.startsWith('meshd_task_connections_total{service="web"')),
    )
    assert.equal(taskSeries.length, 2)
    for (const [name, connections] of taskSeries) assert.ok(connections > 0, name)
    assert.equal(all[0]?.get('meshd_raft_is_leader'), 1)
    for (const series of all) {
      const up = [...series].filter(([name]) => name.startsWith('meshd_tunnel_up{'))
      assert.deepEqual(
        up.map(([, value]) => value),
        [1, 1],
      )
    }
  })

  test('--metrics-addr serves /metrics and nothing else', async () => {
    const { status, body } = await get('http://127.0.53.2:9323/metrics')
    assert.equal(status, 200)
    assert.match(body, /^# TYPE meshd_http_requests_total counter$/m)
    assert.equal((await get('http://127.0.53.2:9323/info')).status, 404)
  })

  test('the access log has every request that entered at its node, without the query', async () => {
    const paths = Array.from({ length: 30 }, (_, number) => `${url(at(1))}logged/${number}`)
    for (const path of paths) assert.equal((await get(`${path}?token=hidden`)).status, 200)
    await waitFor('all requests are logged', () => {
      const lines = at(1)
        .log()
        .split('\n')
        .filter((line) => line.includes('/logged/'))
      const entries = lines.map((line) => JSON.parse(line) as Record<string, unknown>)
      const seen = new Set(entries.map(({ path }) => path))
      return (
        entries.length === 30 && seen.size === 30 && entries.every(({ area }) => area === 'access')
      )
    })
    assert.ok(!at(1).log().includes('hidden'))
    assert.ok(!at(0).log().includes('/logged/'))
  })

  test('the history has every request once, also those that crossed a tunnel', async () => {
    await waitFor('the history agrees with the metrics', async () => {
      const name = `meshd_http_requests_total{service="web",port="${port}",protocol="tcp"}`
      const counted = (await Promise.all(nodes.map(scrape))).map((all) => all.get(name) ?? 0)
      const expected = counted.reduce((sum, each) => sum + each)
      const { Http, Missing } = await getJson<ServiceHistory>(at(0), '/mesh/stats/services/web')
      const total = (Http?.RequestsPerSecond ?? []).reduce((sum, rate) => sum + rate * 10, 0)
      assert.deepEqual([Math.round(total), Missing], [expected, []])
      return expected >= 60
    })
    await waitFor('both tasks have requests and memory', async () => {
      await get(url(at(2)))
      const { Tasks } = await getJson<ClusterStats>(at(0), '/mesh/stats?service=web')
      const measured = Tasks.filter(
        ({ Traffic, Usage }) => Traffic?.Http?.P95Ms && Traffic.SentBytesPerSecond && Usage,
      )
      return measured.length === 2
    })
  })

  test('top draws a live table on a terminal, takes keys, and restores the terminal', async () => {
    const meshctl = join(import.meta.dirname, '../../bin/meshctl')
    const line = `stty cols 120 rows 20; stty -g; ${meshctl} -H unix://${at(0).socketPath} top; echo "exit $?"; stty -g`
    const env = { ...process.env, TERM: 'xterm', SHELL: '/bin/sh' }
    const terminal = spawn('script', ['-qc', line, '/dev/null'], { env })
    let output = ''
    terminal.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()))
    const closed = once(terminal, 'close')
    const waitForOutput = (pattern: RegExp) => waitFor(`${pattern}`, () => pattern.test(output))
    try {
      await waitForOutput(/services: 1, by cpu[^]*web +2 /)
      terminal.stdin.write('rv')
      // Two tasks, and the rest of three machines.
      await waitForOutput(/tasks: 5, by requests[^]*web\.2 +n\d /)
      terminal.stdin.write('q')
      await closed
    } finally {
      terminal.kill()
    }
    const [before, after] = output.match(/\w+(:\w+){20,}/g) ?? []
    assert.ok(before !== undefined && before === after, `${before} became ${after}`)
    assert.ok(output.includes('\x1b[?25h\x1b[?1049lexit 0'), output.slice(-300))
  })

  // It also provides the metrics of backups to the next test.
  test("the cluster's state is backed up to a node, and verified", async () => {
    for (const command of ['target add spare node:n2', 'run', 'verify']) {
      const { code, stderr } = await at(0).meshctl('backup', ...command.split(' '))
      assert.equal(code, 0, stderr)
    }
    const { stdout } = await at(0).meshctl('backup', 'ls', '--format', '{{.Status}}', 'cluster')
    assert.match(stdout, /^verified$/m)
    assert.match((await at(0).meshctl('doctor', '--verbose')).stdout, /^backups +ok/m)
  })

  test('tap --errors says why a worker has refused a request', async () => {
    const socket = connect(port, at(1).address).on('error', () => {})
    socket.resume().end('GET / HTTP/1.1\r\nHost: web\r\nExpect: more\r\n\r\n')
    await waitFor('the manager lists it', async () => {
      const { stdout } = await at(0).meshctl('tap', '--errors')
      return /ago +n2 +1 +417 +web:\d+ +127\S+ +only the expectation/.test(stdout)
    })
  })

  test('every metric and label of the alert rules and the Grafana dashboard exists', async () => {
    const { cert, key } = selfSigned(['own.example.com'])
    const pem = join(dirname(at(0).socketPath), 'own.pem')
    await writeFile(`${pem}.crt`, cert)
    await writeFile(`${pem}.key`, key)
    const edgePorts = ['--entrypoint-add', `web=${port + 1},websecure=${port + 2}`]
    // Nothing listens at the directory, so the order for the route fails.
    const acme = ['--acme-email', 'ops@example.com', '--acme-directory', 'https://127.0.53.1:1/dir']
    for (const command of [
      ['edge', 'update', ...edgePorts, ...acme],
      ['edge', 'enable'],
      ['cert', 'add', `${pem}.crt`, `${pem}.key`],
      ['network', 'create', 'backend'],
      'service create -d --no-resolve-image --replicas 0 --mount src=kept,dst=/a meshd/whoami'.split(
        ' ',
      ),
      ['service', 'create', '--name=yearly', '--mode=replicated-job', '--schedule=@yearly', 'job'],
      ['service', 'update', '--detach', '--route-add', 'web.example.com:80', 'web'],
    ]) {
      const { code, stderr } = await at(0).meshctl(...command)
      assert.equal(code, 0, stderr)
    }
    const queries = [...alertQueries(), ...dashboardQueries()]
    let text = ''
    await waitFor('some node has each metric', async () => {
      await get(`http://${at(0).address}:${port + 1}/`)
      // Only the nodes that run a task have its series.
      const request = { method: 'GET', path: '/metrics' } as const
      const scrapes = await Promise.all(nodes.map(({ socketPath }) => callApi(socketPath, request)))
      text = scrapes.map((scraped) => scraped.text).join('\n')
      assert.deepEqual(findUnknownNames(queries, text), [])
      return true
    })
    const expr = 'sum by (host) (meshd_node_up{role="boss"} + meshd_absent)'
    assert.deepEqual(findUnknownNames([{ title: 'x', expr, printedLabels: ['zone'] }], text), [
      ...['x: role="boss"', 'x: meshd_absent', 'x: host', 'x: zone'],
    ])
  })

  test('ingress ls shows a killed node as unreachable', async () => {
    await at(2).killNode()
    await waitFor('n3 is listed as unreachable', async () => {
      const line = await rowOf(at(0), 'n3')
      return line?.Port === '' && line.Warnings.startsWith('cannot be reached: ')
    })
    const { stdout } = await at(0).meshctl('ingress', 'ls')
    assert.match(stdout, /^n3 +- +- +- +- +unknown +- +- +cannot be reached: /m)
  })

  test('top and the metrics name the killed node', async () => {
    await waitFor('n3 is down', async () => {
      const series = [...(await scrape(at(0)))].filter(([name]) => name.includes('_node_up{'))
      return series.map(([, value]) => value).join() === '1,1,0'
    })
    const { stdout, stderr } = await at(0).meshctl('top')
    assert.match(stderr, /^warning: node n3 is down$/m)
    assert.match(stdout, /^web +\d(?:\+\?)? /m)
  })
})
