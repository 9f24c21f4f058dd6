import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { delegateDataPath } from '#mesh/identity/data-path-certificate.ts'
import { proposeProtocol } from '#mesh/node/consensus/proposals.ts'
import { encodeTransaction, proposeReplyCodec } from '#mesh/wire/transaction.ts'
import {
  sendMeshRequests,
  createPrincipals,
  holdConnections,
  memberOf,
  buildAuthzMatrix,
} from '../support/authz-matrix.ts'
import { DaemonCluster, waitUntilUp, joinLine, runProgram, type Daemon } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { get } from '../support/http.ts'
import { ok } from '../support/meshctl.ts'

const isReady = async (manager: Daemon, name: string): Promise<boolean> => {
  const lines = await ok(manager, 'node', 'ls', '--format', '{{.Hostname}} {{.Status}}')
  return lines.split('\n').includes(`${name} Ready`)
}

/** Sends requests to each node until `signal` aborts, and returns the failures. */
async function sendRequests(nodes: readonly Daemon[], signal: AbortSignal): Promise<string[]> {
  const runClient = async ({ address }: Daemon): Promise<string[]> => {
    const failures: string[] = []
    let successes = 0
    while (!signal.aborted) {
      const status = await get(`http://${address}:8080/`).then(
        (response) => response.status,
        (error: unknown) => String(error),
      )
      if (status === 200) successes++
      else failures.push(`${address}: ${status}`)
      await new Promise((resolve) => setTimeout(resolve, 30))
    }
    return successes < 50 ? [...failures, `${address}: only ${successes} responses`] : failures
  }
  return (await Promise.all(nodes.map(runClient))).flat()
}

/** Returns the rows of the Markdown table whose first column is for managers. */
const tableIn = (text: string): string[] =>
  (/^\| +\| manager[^]*?\n(?=\n)/m.exec(text)?.[0] ?? '').trim().split('\n')

/** Removes the padding that the formatter adds. */
const unpadded = (line: string): string => line.replace(/ +/g, ' ').replace(/-{3,}/g, '---')

const keyLine = (pem: string): string => pem.split('\n')[3] ?? ''

// It takes 75 s alone, and close to the runner's default timeout beside other test files.
test(
  'rotates to an external CA under load despite a crash, and enforces the documented access table',
  { timeout: 300_000 },
  async () => {
    await using cluster = new DaemonCluster()
    const [n1, n2, n3] = await cluster.startNodes('manager', 'worker', 'worker')
    const before = await ok(n1, 'swarm', 'ca')
    const oldLine = await joinLine(n1, 'worker')
    // Not on n1: its daemon is killed below, and a process task would die with it and reset clients.
    const onWorkers = 'service create --name web --constraint node.role==worker --replicas 4'
    await ok(n1, ...onWorkers.split(' '), '--update-monitor=1s', '-p', '8080:80', 'meshd/whoami')
    await n3.killNode()
    await waitFor('n3 is down', async () => !(await isReady(n1, 'n3')))
    await waitFor(
      'its tasks run elsewhere',
      async () => {
        const { stdout } = await n1.meshctl('service', 'ls', '--format', '{{.Replicas}}')
        return stdout.trim() === '4/4'
      },
      40_000,
    )

    const certFile = join(cluster.dir, 'ca.pem')
    const keyFile = join(cluster.dir, 'ca.key')
    const opensslArgs =
      'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ours -days 99'
    execFileSync('openssl', [...opensslArgs.split(' '), '-keyout', keyFile, '-out', certFile], {
      stdio: 'ignore',
    })
    const stopTraffic = new AbortController()
    const traffic = sendRequests([n1, n2], stopTraffic.signal)
    const rotateFlags = ['--rotate', '--ca-cert', certFile, '--ca-key', keyFile]
    await ok(n1, 'swarm', 'ca', '--detach', ...rotateFlags)
    const second = await n1.meshctl('swarm', 'ca', '--rotate')
    assert.match(second.stderr, /already in progress/)
    // The ingress keeps serving, and the next daemon continues the rotation.
    await n1.killDaemon()
    n1.start()
    await waitUntilUp(n1)
    await waitFor(
      'the rotation completes although a node is down',
      async () => {
        return (await ok(n1, 'swarm', 'ca')) === readFileSync(certFile, 'utf8').trim()
      },
      90_000,
    )
    await new Promise((resolve) => setTimeout(resolve, 2000))
    stopTraffic.abort()
    assert.deepEqual(await traffic, [])

    n3.start()
    await waitUntilUp(n3)
    await waitFor('n3 is back with a new certificate', () => isReady(n1, 'n3'))
    await waitFor('n3 serves the published port', async () => {
      const { status } = await get(`http://${n3.address}:8080/`)
      return status === 200
    })

    const late = cluster.add()
    late.start(oldLine)
    await late.exited()
    assert.notEqual(late.exitCode, 0)
    assert.match(late.log(), /the token is for another cluster/)
    const n5 = await cluster.startNode('worker')
    await waitFor('a node with the new token has joined', () => isReady(n1, n5.options.name))

    const removed = memberOf(n5)
    const held = await holdConnections(n3, removed.identity)
    assert.equal(await Promise.race([...held, Promise.resolve('all open')]), 'all open')
    await ok(n1, 'node', 'rm', '--force', n5.options.name)
    const removedMs = performance.now()
    const timeout = new Promise((resolve) => setTimeout(resolve, 5000, 'still open'))
    assert.notEqual(await Promise.race([Promise.all(held), timeout]), 'still open')
    const heldMs = Math.round(performance.now() - removedMs)
    console.log(`the open connections of a removed node ended after ${heldMs} ms`)
    await n5.exited()
    const [caCertificatePem, caKeyPem] = [certFile, keyFile].map((file) =>
      readFileSync(file, 'utf8'),
    )
    assert.ok(caCertificatePem !== undefined && caKeyPem !== undefined)
    const callers = createPrincipals({
      manager: memberOf(n1),
      worker: memberOf(n2),
      removed,
      ca: { caCertificatePem, caKeyPem },
    })
    const table = await buildAuthzMatrix(n3, callers)
    console.log(table.join('\n'))
    const page = readFileSync(join(import.meta.dirname, '../../docs/dev/authorization.md'), 'utf8')
    assert.deepEqual(table.map(unpadded), tableIn(page).map(unpadded))

    // The credentials of a manager's ingress open the data path, and nothing else.
    const { certificatePem: cert, tlsKeyPem: key } = delegateDataPath(
      memberOf(n1).identity,
      Date.now(),
    )
    const rows = await buildAuthzMatrix(n3, { ingress: { credentials: { cert, key } } })
    assert.deepEqual(
      rows.slice(2).map((row) => row.split(' | ')[1]),
      ['cut off |', 'cut off |', 'may try |', 'cut off |', 'cut off |', 'yes |'],
    )

    const ref = { kind: 'node', id: removed.identity.nodeId }
    const changes = [{ kind: 'delete', ref, ifVersion: null }] as const
    const proposed = encodeTransaction({ request: 'q'.repeat(25), atMs: Date.now(), changes })
    for (const name of ['worker', 'demoted manager']) {
      const { member } = callers[name] ?? {}
      assert.ok(member !== undefined)
      const [reply] = await sendMeshRequests(n1, member, [[proposeProtocol, proposed]])
      assert.deepEqual(
        reply && proposeReplyCodec.decode(reply),
        { kind: 'not-leader' },
        `of a ${name}`,
      )
    }

    // The docker CLI shows the rotation's progress only on a terminal.
    const command = `docker -H unix://${n1.socketPath} swarm ca --rotate`
    const { stdout: progress } = await runProgram('script', ['-qec', command, '/dev/null'])
    assert.match(progress, /desired root digest: sha256:/)
    assert.match(progress, /rotated TLS certificates:[^\n]*3\/3 nodes/)
    assert.match(progress, /rotated CA certificates:[^\n]*3\/3 nodes/)
    const printed = await ok(n1, 'swarm', 'ca')
    assert.ok(progress.replaceAll('\r', '').trim().endsWith(printed) && printed !== before)
    const described = await n1.docker('node', 'inspect', '--pretty', 'n2')
    assert.ok(described.stdout.includes(printed), 'docker shows the root that n2 trusts')
    const secret = keyLine(readFileSync(keyFile, 'utf8'))
    for (const daemon of cluster.daemons) {
      assert.equal(daemon.log().includes(secret) || daemon.log().includes('PRIVATE KEY'), false)
    }
  },
)
