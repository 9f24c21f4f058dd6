// The time of an ordinary release, against a real Swarm on the same engine: a database, a migration, a site with
// three replicas and a worker. Swarm updates start-first, and runs no migration.

import assert from 'node:assert/strict'
import { stringify } from 'yaml'
import { sleep } from '#test/support/daemon.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import { printRound } from './run-benchmarks.ts'
import { startBothClusters, withDockerCli } from './stack.ts'

const maxRatio = 0.7
/** How long the site's program takes to start. */
const startSeconds = 2
/** The pause before each release, in which the last one's containers are removed. */
const restMs = 2000

export async function measureRelease({ rounds }: { readonly rounds: number }): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  const { sandbox, engine, daemon } = await startBothClusters(scope, 1)
  assert.equal((await daemon.meshctl('edge', 'enable')).code, 0)

  const sides = [
    { name: 'ours', run: (...args: string[]) => daemon.meshctl(...args), stackOf: meshdStack },
    { name: 'theirs', run: withDockerCli(engine.socket).run, stackOf: swarmStack },
  ]
  const samples = sides.map((): number[] => [])

  // Round 0 is the first deploy.
  for (let round = 0; round <= rounds; round++) {
    printRound(round, rounds)
    for (const [at, { name, run, stackOf }] of sides.entries()) {
      const file = sandbox.write(`${name}.yaml`, stringify(stackOf(round)))
      await sleep(restMs)

      const startedMs = performance.now()
      const flags = ['--quiet', '--detach=false', '--resolve-image=never', '-c', file]
      const { code, stderr } = await run('stack', 'deploy', ...flags, name)
      assert.equal(code, 0, stderr)
      if (round > 0) samples[at]?.push((performance.now() - startedMs) / 1000)
    }
  }

  const [ours = [], theirs = []] = samples
  const ratios = ratiosOf(ours, theirs)
  const medians = samples.map((seconds) => formatNumber(quantile(seconds, 0.5)))
  return [
    {
      name: 'an ordinary release, until the command returns',
      value: quantile(ratios, 0.5),
      unit: '× Swarm',
      target: { atMost: maxRatio },
      spread: `${medians.join(' against ')} s; ${formatSpread(ratios)}`,
    },
  ]
}

const healthcheck = { test: 'wget -q -O- http://127.0.0.1', interval: '1s', start_period: '1m' }
const serve = 'mkdir -p /www; echo ok >/www/index.html; exec httpd -f -h /www'

function servicesOf(version: number) {
  const app = {
    image: 'busybox',
    stop_signal: 'SIGKILL',
    restart: 'always',
    environment: { V: version },
  }
  return {
    app,
    web: { ...app, command: ['sh', '-c', `sleep ${startSeconds}; ${serve}`], healthcheck },
    worker: { ...app, command: ['sleep', '3600'] },
  }
}

function meshdStack(version: number): object {
  const { app, web, worker } = servicesOf(version)
  const depends_on = { migrate: { condition: 'service_completed_successfully' } }
  const db = { ...app, environment: {}, command: ['sh', '-c', `echo row >>/data/rows; ${serve}`] }
  return {
    services: {
      db: { ...db, volumes: ['data:/data'], healthcheck },
      migrate: {
        ...app,
        restart: 'no',
        command: 'true',
        depends_on: { db: { condition: 'service_healthy' } },
      },
      web: { ...web, depends_on, deploy: { replicas: 3, labels: ['mesh.route=shop.test:80'] } },
      worker: { ...worker, depends_on },
    },
    volumes: { data: {} },
  }
}

/** Uses no virtual IPs, for which Swarm needs a kernel with IPVS. */
function swarmStack(version: number): object {
  const { web, worker } = servicesOf(version)
  const deploy = { endpoint_mode: 'dnsrr' }
  return {
    services: {
      web: { ...web, deploy: { ...deploy, replicas: 3, update_config: { order: 'start-first' } } },
      worker: { ...worker, deploy },
    },
  }
}
