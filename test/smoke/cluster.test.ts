import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import {
  DaemonCluster,
  reserveAddressBlock,
  joinLine,
  type Daemon,
  type ProgramOutput,
} from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { get, isConnectionRefused } from '../support/http.ts'
import { lines, ok, runningTasks } from '../support/meshctl.ts'
import { testEngine } from '../support/io/test-loop.ts'

const port = 18080
/** The same tasks, published with `protocol=http`. */
const httpPort = 18082
const url = (daemon: Daemon, at = port): string => `http://${daemon.address}:${at}/`

/** Returns `text` with a different character at index `at`. */
const changeCharacter = (text: string, at: number): string =>
  text.slice(0, at) + (text[at] === 'a' ? 'b' : 'a') + text.slice(at + 1)

describe('three managers and a worker', () => {
  const cluster = new DaemonCluster(reserveAddressBlock(), {
    flags: ['--ingress-engine', testEngine],
  })
  const nodes: Daemon[] = []
  const first = (): Daemon => nodes[0] as Daemon

  const addLabel = (option: string): Promise<ProgramOutput> =>
    first().meshctl(
      'service',
      'update',
      '-d',
      '--label-add',
      `mesh.ingress.${httpPort}.${option}`,
      'web',
    )

  before(async () => {
    nodes.push(...(await cluster.startManagers(3)))
  })
  after(() => cluster[Symbol.asyncDispose]())

  test('every node lists three members and one leader', async () => {
    for (const node of nodes) {
      await waitFor(`${node.options.name} sees three ready nodes`, async () => {
        const rows = await lines(node, 'node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}')
        return rows.toSorted().join() === 'Ready Leader,Ready Reachable,Ready Reachable'
      })
    }
  })

  test('a service responds on every node', async () => {
    await ok(
      first(),
      ...['service', 'create', '--name', 'web', '--replicas', '5', '--detach'],
      ...['--publish', `${port}:80`, '--publish', `${httpPort}:80`],
      ...['--label', `mesh.ingress.${httpPort}.protocol=http`, 'meshd/whoami'],
    )
    await waitFor('five tasks run', async () => (await runningTasks(first(), 'web')) === 5)
    for (const node of nodes) {
      await waitFor(`${node.options.name} responds`, async () => {
        return (await get(url(node))).status === 200
      })
    }
  })

  test('forty requests to one node reach at least four of five tasks', async () => {
    const seen = new Set<string>()
    for (let sent = 0; sent < 40; sent++) {
      const { status, fields } = await get(url(first()))
      assert.equal(status, 200)
      seen.add(fields['task'] ?? '')
    }
    assert.ok(seen.size >= 4, `only ${seen.size} tasks responded`)
  })

  test('an HTTP port balances requests and adds the forwarding headers', async () => {
    const seen = new Set<string>()
    await waitFor('four of five tasks have responded', async () => {
      for (let sent = 0; sent < 40; sent++) {
        seen.add((await get(url(first(), httpPort))).fields['task'] ?? '')
      }
      return seen.size >= 4
    })
    for (const node of nodes) {
      const { status, fields } = await get(url(node, httpPort))
      assert.equal(status, 200)
      assert.equal(fields['x-forwarded-for'], '127.0.0.1')
      assert.match(fields['via'] ?? '', /^1\.1 mesh-\w+-18082$/)
    }
  })

  test('an unknown label is rejected with the nearest valid one', async () => {
    const misspelt = await addLabel('header-timout=3s')
    assert.equal(misspelt.code, 1)
    assert.match(misspelt.stderr, /did you mean mesh\.ingress\.18082\.header-timeout\?/)
    assert.match((await addLabel('max-header-size=1')).stderr, /must be 1k to 1m/)
    const set = await addLabel('header-timeout=3s')
    assert.equal(set.code, 0, set.stderr)
  })

  test('a worker runs tasks, responds on published ports and names the managers', async () => {
    const worker = await cluster.startNode('worker')
    await waitFor('four nodes are ready', async () => {
      const rows = await lines(first(), 'node', 'ls', '--format', '{{.Status}}')
      return rows.length === 4 && rows.every((row) => row === 'Ready')
    })
    await waitFor('the worker responds', async () => (await get(url(worker))).status === 200)

    const scaled = await first().meshctl('service', 'scale', 'web=8')
    assert.equal(scaled.code, 0, scaled.stderr)
    const taskNodes = await lines(
      first(),
      ...['service', 'ps', 'web', '--filter', 'desired-state=running', '--format', '{{.Node}}'],
    )
    assert.ok(
      taskNodes.includes(worker.options.name),
      `no task on the worker: ${taskNodes.join(' ')}`,
    )

    const refused = await worker.meshctl('service', 'create', '--name', 'no', 'meshd/whoami')
    assert.notEqual(refused.code, 0)
    for (const node of nodes) assert.match(refused.stderr, new RegExp(node.address))
  })

  test('a truncated, a tampered and a foreign token are rejected with the reason', async () => {
    const line = await joinLine(first(), 'worker')
    const [token = '', address = ''] = line.split('@')
    const cases = [
      { token: token.slice(0, -3), reason: /characters/ },
      { token: changeCharacter(token, token.length - 1), reason: /not valid/ },
      { token: changeCharacter(token, 12), reason: /another cluster/ },
    ]
    await Promise.all(
      cases.map(async ({ token: bad, reason }) => {
        const daemon = cluster.add()
        daemon.start(`${bad}@${address}`)
        await daemon.exited()
        assert.match(daemon.log(), reason)
        assert.ok(!daemon.log().includes(bad.slice(-25)), 'a secret is in the log')
      }),
    )
  })

  test('the port of a removed service is closed on every node', async () => {
    const removed = await first().meshctl('service', 'rm', 'web')
    assert.equal(removed.code, 0, removed.stderr)
    await waitFor('the port is closed on every node', async () => {
      const refusals = await Promise.all(nodes.map((node) => isConnectionRefused(url(node))))
      return refusals.every(Boolean)
    })
  })
})
