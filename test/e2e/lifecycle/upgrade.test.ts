// Upgrades three managers on real engines, one after the other, from this version's release to one
// that is numbered as the next.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFileSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import type { Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { discoveryDefaults } from '#mesh/discovery/limits.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { joinLine, runProgram, sleep } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { buildDaemonAs, versionAfter } from '#test/support/package/next-release.ts'
import { replaceDaemon } from '#test/support/package/replace-daemon.ts'

const ports = { tcp: 8080, http: 8081, echo: 8082 } as const
/** By then, the other nodes have dropped the records of a restarted daemon's predecessor. */
const settleMs = discoveryDefaults.restartGraceMs + 1500

/** It reports each request over the overlay, which needs DNS, and the end of one long connection. */
const probeScript = `
  (while echo x; do sleep 0.2; done | nc echo 7 >/dev/null; echo failed: connection) &
  while sleep 0.1; do
    why=$(timeout 4 wget -q -O /dev/null http://tasks.web/ 2>&1) && echo ok || echo $(date +%T) $HOSTNAME failed: $why
  done`

const dataDirOf = ({ daemon }: Machine): string => join(daemon.options.dir, 'data')
const ingressOf = (machine: Machine): string =>
  readFileSync(join(dataDirOf(machine), 'ingress.pid'), 'utf8')
const oldIngressesOf = (machine: Machine): string[] =>
  readdirSync(dataDirOf(machine)).filter((name) => name.startsWith('old-'))

/** Does what `systemctl restart` does. */
async function restart({ daemon }: Machine, program: string): Promise<void> {
  console.log(`${new Date().toISOString()} restarting ${daemon.options.name}`)
  await replaceDaemon(daemon, program)
}

async function assertEchoes(socket: Socket): Promise<void> {
  assert.ok(!socket.destroyed && !socket.readableEnded, 'the connection is open')
  socket.write('ping\n')
  const [reply] = await once(socket, 'data', { signal: AbortSignal.timeout(10_000) })
  assert.equal(String(reply), 'ping\n')
}

describe('a cluster of three engines', { skip: enginesUnavailable() }, () => {
  const dir = mkdtempSync(join(tmpdir(), 'releases-'))
  let fixture: EngineFixture

  const versionOf = ({ name }: Machine): Promise<string> =>
    ok(fixture.machines[0], 'node', 'inspect', '-f', '{{.Description.MeshVersion}}', name)

  /** Sends requests on a schedule, without retries, while `action` runs. Returns the failures. */
  async function underOpenLoopLoad(action: () => Promise<void>): Promise<string[]> {
    const results: Promise<string | null>[] = []
    const targets = fixture.machines.flatMap((machine) =>
      [ports.tcp, ports.http].map((port) => ({ machine, port })),
    )
    const timer = setInterval(() => {
      const { machine, port } = targets[results.length % targets.length] ?? assert.fail()
      const where = `${new Date().toISOString()} ${machine.name}:${port}`
      const result = fixture.get(machine, port).then(
        ({ status }) => (status === 200 ? null : `${where} ${status}`),
        (error: unknown) => `${where} ${String(error)}`,
      )
      results.push(result)
    }, 10)
    await action().finally(() => clearInterval(timer))
    console.log(`sent ${results.length} requests`)
    return (await Promise.all(results)).filter((failure) => failure !== null)
  }

  before(async () => {
    const program = await buildDaemonAs(productVersion, dir)
    const flags = ['--ingress-workers', '2']
    fixture = await EngineFixture.ofEngines(['system', 'system', 'system'], { program, flags })
    await ok(fixture.machines[0], 'network', 'create', '--driver', 'overlay', 'back')
    const create = (name: string, ...args: string[]) =>
      ok(
        fixture.machines[0],
        'service',
        'create',
        '--update-monitor=1s',
        '--name',
        name,
        '--network',
        'back',
        ...args,
      )
    const http = `mesh.ingress.${ports.http}.protocol=http`
    const publish = ['-p', `${ports.tcp}:80`, '-p', `${ports.http}:80`, '--label', http]
    const web = create('web', '--replicas', '3', ...publish, ...fixture.web)
    const echo = ['busybox', 'nc', '-ll', '-p', '7', '-e', 'cat']
    await Promise.all([web, create('echo', '-p', `${ports.echo}:7`, ...echo)])
    await create('probe', '--mode', 'global', 'busybox', 'sh', '-c', probeScript)
  })

  after(async () => {
    await fixture[Symbol.asyncDispose]()
    rmSync(dir, { recursive: true, force: true })
  })

  test('is upgraded node by node without a failed request or a closed connection', async () => {
    const version = versionAfter(1)
    const program = await buildDaemonAs(version, dir)
    const { machines } = fixture
    const containers = () => Promise.all(machines.map((it) => fixture.containers(it, 'web')))
    const containersBefore = await containers()
    const held = await Promise.all(machines.map((it) => fixture.connect(it, ports.echo)))
    for (const socket of held) await assertEchoes(socket.on('error', () => {}))
    const failures = await underOpenLoopLoad(async () => {
      for (const machine of machines) {
        const old = ingressOf(machine)
        await restart(machine, program)
        await eventually(() => assert.notEqual(ingressOf(machine), old))
        await eventually(() => assert.match(machine.daemon.log(), /new ingress has taken over/))
        await eventually(async () => assert.equal(await versionOf(machine), version))
        await sleep(settleMs)
        // The mixed cluster takes writes.
        await ok(
          fixture.machines[0],
          'node',
          'update',
          '--label-add',
          `upgraded=${version}`,
          machine.name,
        )
      }
      const active = ingressOf(machines[0])
      await restart(machines[0], program)
      await sleep(settleMs)
      assert.equal(ingressOf(machines[0]), active)
    })
    const probes = (await ok(fixture.machines[0], 'service', 'logs', '--raw', 'probe')).split('\n')
    console.log(`sent ${probes.length} requests over the overlay`)
    failures.push(...probes.filter((line) => line !== 'ok' && line !== ''))
    assert.equal(failures.length, 0, [failures.length, ...failures.slice(0, 40)].join('\n'))
    assert.ok(probes.filter((line) => line === 'ok').length > 100)
    assert.deepEqual(await containers(), containersBefore)
    for (const machine of machines) assert.equal(await versionOf(machine), version)
    for (const socket of held) await assertEchoes(socket)
    for (const socket of held) socket.destroy()
    await waitFor('the old ingresses have exited', () =>
      machines.every((machine) => oldIngressesOf(machine).length === 0),
    )
  })

  test('rejects a distant version as a new node, and data that is too new', async () => {
    const [first, , last] = fixture.machines
    const program = await buildDaemonAs(versionAfter(3), dir)
    const up = (dataDir: string, ...flags: string[]) => {
      const [file = '', ...prefix] = last.daemon.options.prefix ?? []
      const where = ['--data-dir', dataDir, '--socket', join(dir, 'sock'), '--runtime', 'process']
      return runProgram(file, [...prefix, program, 'up', ...where, ...flags])
    }
    await last.daemon.stop()
    const joined = await up(join(dir, 'new'), '--join', await joinLine(first.daemon, 'worker'))
    assert.match(joined.stderr, /the node runs meshd .*, but n\d runs .*one minor release/)
    writeFileSync(join(dataDirOf(last), 'version'), `${versionAfter(5)}\n`)
    const resumed = await up(dataDirOf(last))
    assert.match(resumed.stderr, /cannot use this data directory.*one minor release newer/s)
    assert.deepEqual([joined.code, resumed.code], [1, 1])
  })
})
