// Upgrades clusters of the real 0.5 on real engines. That version is built from the git history,
// with its own dependencies, and is kept in the user's cache directory.

import assert from 'node:assert/strict'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { before, describe, test } from 'node:test'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { joinLine, runProgram, sleep, waitUntilUp } from '#test/support/daemon.ts'
import { inRunnerNetwork } from '#test/support/namespaces.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'

const commit = 'c1c4b93d'
const cacheDir = process.env['XDG_CACHE_HOME'] ?? join(homedir(), '.cache')
const checkout = join(cacheDir, 'meshd-test', commit)
const oldDaemon = join(checkout, 'release/bin/meshd')
const newDaemon = process.env['MESH_TEST_DAEMON'] ?? join(productRoot, 'bin/meshd')
const timeoutMs = 90_000
/** Longer than a leader waits for a node whose daemon is down. */
const mixedPeriodMs = 40_000

const buildScript = `set -e
  git -C "$1" archive ${commit} | tar -x -C "$2"
  cd "$2" && rm -rf release && bin/install
  bin/node -e "await (await import('./src/packaging/release.ts')).buildRelease({ directory: '$2/release' })"
  touch built`

/** `store` writes a random value to its volume once. `web` serves it, followed by the secret. */
const stackFile = `
services:
  store:
    image: busybox
    command: [sh, -c, '[ -s /data/index.html ] || hostname >/data/index.html; exec httpd -f -h /data']
    volumes: [data:/data]
    deploy:
      placement: { constraints: [node.hostname==n2] }
  web:
    image: busybox
    command:
      - sh
      - -c
      - >-
        mkdir -p /www/cgi-bin;
        printf '#!/bin/sh\\nprintf "\\r\\n"; wget -q -O - http://store/; cat /run/secrets/password' >/www/cgi-bin/index.cgi;
        chmod +x /www/cgi-bin/index.cgi; exec httpd -f -h /www
    secrets: [password]
    ports: ['8080:80']
    deploy:
      replicas: 3
      labels:
        traefik.enable: 'true'
        traefik.http.routers.app.rule: Host(\`app.example.com\`)
        traefik.http.routers.app.entrypoints: web
        traefik.http.services.app.loadbalancer.server.port: '80'
volumes: { data: {} }
secrets:
  password: { file: ./password }
`

/** Returns the one page that the edge and the published port of every node serve. */
function readPage(fixture: EngineFixture): Promise<string> {
  return eventually(
    async () => {
      const pages = new Set<string>()
      for (const machine of fixture.machines) {
        for (const port of [80, 8080]) {
          const socket = await fixture.connect(machine, port)
          pages.add((await getOver(socket, { host: 'app.example.com' })).body)
        }
      }
      const page = [...pages].join()
      assert.match(page, /^\w+\nhunter2$/)
      return page
    },
    timeoutMs,
    500,
  )
}

const containersOf = (fixture: EngineFixture): Promise<string[][]> =>
  Promise.all(
    fixture.machines.flatMap((it) => ['s_web', 's_store'].map((of) => fixture.containers(it, of))),
  )

async function deploy(fixture: EngineFixture): Promise<void> {
  const file = join(fixture.dir, 'stack.yaml')
  writeFileSync(file, stackFile)
  writeFileSync(join(fixture.dir, 'password'), 'hunter2')
  const host = `unix://${fixture.machines[0].daemon.socketPath}`
  for (const args of [
    ['edge', 'enable'],
    ['stack', 'deploy', '-c', file, 's'],
  ]) {
    const { code, stderr } = await runProgram(
      join(checkout, 'release/bin/meshctl'),
      ['-H', host, ...args],
      { timeoutMs },
    )
    assert.equal(code, 0, stderr)
  }
}

function assertUpgraded({ machines }: EngineFixture): Promise<void> {
  const format = '{{.Description.MeshVersion}} {{.Status.State}}'
  return eventually(async () => {
    for (const { name } of machines) {
      const reported = await ok(machines[0], 'node', 'inspect', '-f', format, name)
      assert.equal(reported, `${productVersion} ready`)
    }
  }, timeoutMs)
}

function startUpgraded({ daemon }: Machine): Promise<void> {
  daemon.program = newDaemon
  daemon.start()
  return waitUntilUp(daemon)
}

/** Does what the package's `postinst` does. The ingress of 0.5 stays behind. */
async function restartUpgraded(machine: Machine): Promise<void> {
  process.kill(machine.daemon.pid, 'SIGUSR2')
  await machine.daemon.exited()
  await startUpgraded(machine)
}

const open = () => EngineFixture.ofEngines(['system', 'system', 'system'], { program: oldDaemon })

describe('a cluster of 0.5', { skip: enginesUnavailable() }, () => {
  before(async () => {
    if (existsSync(join(checkout, 'built'))) return
    mkdirSync(checkout, { recursive: true })
    const args = inRunnerNetwork('sh', '-c', buildScript, 'sh', productRoot, checkout)
    const { code, stderr } = await runProgram('env', args, { timeoutMs: 600_000 })
    assert.equal(code, 0, stderr)
  })

  test('that is stopped, upgraded and started runs its stack again with the same data', async () => {
    await using fixture = await open()
    const { machines } = fixture
    await deploy(fixture)
    const page = await readPage(fixture)
    const containers = await containersOf(fixture)
    await Promise.all(machines.map(({ daemon }) => daemon.stop()))
    await Promise.all(machines.map(startUpgraded))
    await assertUpgraded(fixture)
    assert.equal(await readPage(fixture), page)
    assert.deepEqual(await containersOf(fixture), containers)

    // New tasks get the same volume, secret and network.
    const update = [
      'service',
      'update',
      '--force',
      '--update-parallelism',
      '0',
      '--stop-grace-period',
      '1s',
    ]
    await Promise.all(['s_store', 's_web'].map((name) => ok(machines[0], ...update, name)))
    assert.equal(await readPage(fixture), page)
  })

  test('that is upgraded while it runs explains the refusals, and replaces no task', async () => {
    await using fixture = await open()
    const [first, second, last] = fixture.machines
    await deploy(fixture)
    const page = await readPage(fixture)
    const containers = await containersOf(fixture)
    const tryJoin = async (program: string, manager: Machine): Promise<string> => {
      const [file = '', ...prefix] = fixture.machines[2].daemon.options.prefix ?? []
      const dir = join(fixture.dir, `joins-${manager.name}`)
      const flags = ['--data-dir', dir, '--socket', `${dir}.sock`, '--runtime', 'process']
      flags.push('--port', '2378', '--gossip-port', '7947', '--data-path-port', '4790')
      flags.push('--join', await joinLine(manager.daemon, 'worker'))
      return (await runProgram(file, [...prefix, program, 'up', ...flags])).stderr
    }

    await restartUpgraded(first)
    assert.match(await tryJoin(newDaemon, second), /the manager runs meshd 0.5.*upgrade every node/)
    await sleep(mixedPeriodMs)
    await restartUpgraded(second)
    await eventually(async () => {
      const message = await ok(first, 'node', 'inspect', '-f', '{{.Status.Message}}', last.name)
      assert.match(message, /meshd 0.5.0, which the managers refuse: upgrade it/)
    }, timeoutMs)
    assert.match(first.daemon.log(), /runs meshd 0.5.*upgrade every node.*peer refused/)
    assert.match(await tryJoin(oldDaemon, first), /this node runs meshd 0.5.*upgrade every node/)
    await sleep(mixedPeriodMs)
    await restartUpgraded(last)
    await assertUpgraded(fixture)
    assert.equal(await readPage(fixture), page)
    assert.deepEqual(await containersOf(fixture), containers)
  })
})
