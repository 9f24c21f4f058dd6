// The time from the first request to a sleeping service until its response, against `docker run` of the
// same image on the same engine until it responds.

import { join } from 'node:path'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { DaemonCluster } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'

const block = '198.18.92'
const address = `${block}.1`
const ports = { service: 8080, container: 8081 }
const server = ['busybox', 'httpd', '-f', '-p', '80', '-h', '/tmp']
const timeoutMs = 60_000
const pollMs = 5

export async function measureWake({ rounds }: { readonly rounds: number }): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  const dir = join(scope.use(new Sandbox()).folder, 'n1')
  const [host] = scope.use(new Lan('wake', [[address]])).hosts as [LanHost]
  const engine = new LanEngine({ name: 'n1', host, dir, flags: [], kind: 'current' })
  scope.defer(() => engine.stop())
  await engine.start()
  const cluster = scope.use(new DaemonCluster(block, { runtime: 'docker' }))
  const daemon = await cluster.startNode('manager', {
    prefix: host.prefix,
    dockerSocket: engine.socket,
  })
  const client = scope.use(new MeshClient({ kind: 'unix', path: daemon.socketPath }))
  const sockets = scope.use(new NamespaceSockets(host.prefix))
  const request = async (port: number) =>
    getOver(await sockets.connect({ from: address, host: address, port }), {}, timeoutMs)
  const flags = ['--label=mesh.sleep=1s', `--publish=${ports.service}:80`, '--stop-signal=SIGKILL']
  await ok(
    daemon,
    'service',
    'create',
    '-d',
    '--no-resolve-image',
    '--name=web',
    ...flags,
    ...server,
  )
  const isAsleep = async (): Promise<boolean> =>
    (await client.call('GET /services/{}', 'web')).Traffic?.IsAsleep === true &&
    (await engine.docker('ps', '-q')).trim() === ''
  const ours = [] as number[]
  const theirs = [] as number[]
  // Round 0 warms both up.
  for (let round = 0; round <= rounds; round++) {
    printRound(round, rounds)
    await waitFor('the service sleeps', isAsleep, timeoutMs)
    const runMs = await timeOf(async () => {
      await engine.docker('run', '-d', '--name=peer', `--publish=${ports.container}:80`, ...server)
      await eventually(() => request(ports.container), timeoutMs, pollMs)
    })
    await engine.docker('rm', '-f', 'peer')
    const wakeMs = await timeOf(() => request(ports.service))
    if (round === 0) continue
    ours.push(wakeMs)
    theirs.push(runMs)
  }
  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((all) => formatNumber(quantile(all, 0.5)))
  return [
    {
      name: 'from the first request to a sleeping service until its response',
      value: quantile(ratios, 0.5),
      unit: '× docker run',
      target: { atMost: 2.5 },
      spread: `${medians.join(' against ')} ms; ${formatSpread(ratios)}`,
    },
  ]
}

async function timeOf(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now()
  await work()
  return performance.now() - startedMs
}
