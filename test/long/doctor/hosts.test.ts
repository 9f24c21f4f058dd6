// Settings and programs of the host, on three real engines: the engine's DNS settings, a stub
// resolver on a published port, a small MTU, and flushed rules.
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import {
  createService,
  placedTasksOf,
  removeAndWait,
  waitForSpread,
} from '#test/e2e/engines/scenario-context.ts'
import { addFirewall } from '#test/e2e/networks/doctor-scenarios.ts'
import { createOverlay, onHost, sh, waitForOutput } from '#test/e2e/networks/echo-service.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { expectFindings } from '#test/support/doctor.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

const nameServer = '198.18.80.4'
const engineFlags = [`--dns=${nameServer}`, '--dns-search=corp.test', '--dns-opt=timeout:3']

/** Knows one address for every name with the label `db`. */
const nameServerScript = `
  const { decode, encode } = require(${JSON.stringify(fileURLToPath(import.meta.resolve('dns-packet')))})
  const socket = require('node:dgram').createSocket('udp4').bind(53, '${nameServer}')
  socket.on('message', (bytes, { port, address }) => {
    const { id, questions } = decode(bytes)
    const answers = questions
      .filter(({ name }) => name.startsWith('db.'))
      .map(({ name }) => ({ type: 'A', name, data: '192.0.2.99' }))
    const flags = answers.length > 0 ? 0x180 : 0x183
    socket.send(encode({ type: 'response', id, flags, questions, answers }), port, address)
  })`

const dataPathOf = ({ daemon }: Machine, name: string): string =>
  join(daemon.options.dir, 'data', name)

function spawnOn(prefix: readonly string[] | undefined, ...argv: string[]): ChildProcess {
  const [file = '', ...args] = [...(prefix ?? []), ...argv]
  return spawn(file, args, { stdio: 'ignore' })
}

describe('hosts with settings and programs of their own', { skip: enginesUnavailable() }, () => {
  let fixture: EngineFixture
  let [n1, n2, n3] = [] as unknown as [Machine, Machine, Machine]
  const expect = (...findings: RegExp[]) => expectFindings(n1.daemon, findings)

  before(async () => {
    fixture = await EngineFixture.ofEngines(['current', 'system', 'system'], { engineFlags })
    ;[n1, n2, n3] = fixture.machines
    // On a busy machine, the cluster may still elect a leader after its last join.
    await eventually(async () => {
      if (!/ net /.test(await ok(n1, 'network', 'ls'))) {
        await createOverlay(fixture, 'net', '--attachable')
      }
    }, 90_000)
    await createService(fixture, 'app', ['--mode', 'global', '--network', 'net'])
    await waitForSpread(fixture, 'app', [1, 1, 1])
  })
  after(() => fixture[Symbol.asyncDispose]())

  test("tasks and stand-alone containers use the engine's DNS settings", async () => {
    using _ = spawnOn(fixture.outside.prefix, process.execPath, '-e', nameServerScript)
    const lookUp = 'nslookup -type=a db.corp.test | grep -o 192.0.2.99'
    for (const task of await placedTasksOf(fixture, 'app')) {
      await waitForOutput(task, lookUp, '192.0.2.99')
      assert.match(await sh(task, 'cat /etc/resolv.conf'), /^search corp.test\noptions timeout:3 /m)
    }
    const script = `until nslookup -type=a app. >/dev/null; do sleep 1; done; ${lookUp}`
    const run = ['run', '--rm', '--network', 'net', 'busybox', 'sh', '-c', script]
    for (const { daemon, engine } of [n1, n2]) {
      assert.equal((await daemon.docker(...run)).stdout.trim(), '192.0.2.99')
      assert.equal(await engine?.docker(...run), '192.0.2.99')
    }
  })

  test('a task writes its own resolv.conf, which is removed with it', async () => {
    const flags = ['--replicas', '2', '--network', 'net', '--constraint', 'node.hostname==n1']
    await createService(fixture, 'vpn', flags)
    await waitForSpread(fixture, 'vpn', [2, 0, 0])
    const [first, second] = await placedTasksOf(fixture, 'vpn')
    assert.ok(first && second)
    await sh(first, 'echo nameserver 127.0.0.1 >/etc/resolv.conf')
    assert.doesNotMatch(await sh(second, 'cat /etc/resolv.conf'), /127\.0\.0\.1/)
    await removeAndWait(fixture, 'vpn')
    await eventually(() => assert.equal(readdirSync(dataPathOf(n1, 'resolv')).length, 1))
  })

  test('a port beside a stub resolver survives the loss and the replacement of the ingress', async () => {
    using _ = spawnOn(n3.engine?.host.prefix, 'busybox', 'httpd', '-f', '-p', '127.0.0.53:53')
    await eventually(async () => assert.match(await onHost(n3, 'ss -lnt'), /127\.0\.0\.53:53/))
    await createService(
      fixture,
      'dns',
      ['-p', '53:80', '--constraint', 'node.hostname==n1'],
      fixture.web,
    )
    const responds = () =>
      eventually(async () => assert.equal((await fixture.get(n3, 53)).status, 200), 60_000)
    await responds()
    await eventually(async () => assert.match(await ok(n3, 'ingress', 'ls'), /address by address/))
    await expect()
    process.kill(Number(readFileSync(dataPathOf(n3, 'ingress.pid'), 'utf8')), 'SIGKILL')
    await responds()
    const failures = await fixture.underLoad(53, [n3], async () => {
      await n3.daemon.killDaemon()
      n3.daemon.start(undefined, ['--ingress-engine', 'epoll'])
      await eventually(() => assert.match(n3.daemon.log(), /new ingress has taken over/), 90_000)
    })
    assert.deepEqual(failures, [])
    await removeAndWait(fixture, 'dns')
  })

  test("an overlay works over a path's small MTU, and so does the doctor's remedy", async () => {
    await expect()
    await using faults = new AsyncDisposableStack()
    // Without segmentation offload, the rule sees packets as a real link would.
    for (const machine of fixture.machines) await onHost(machine, 'ip link set eth0 gso_max_segs 1')
    faults.use(await addFirewall(n2, 'input', 'iifname "eth0" meta length gt 1400 drop'))
    const tasks = await placedTasksOf(fixture, 'app')
    const target = tasks.find(({ machine }) => machine === n2) ?? assert.fail()
    const address = await sh(target, "ip -o -4 addr | grep -o ' 10\\.[0-9.]*' | head -1")
    const ping = `ping -c 1 -W 1 -s 1450 ${address.trim()} >/dev/null && echo ok`
    for (const task of tasks) await waitForOutput(task, ping, 'ok')
    const { Findings } = await expect(/^cluster-ports warning: the path between n2 .* 1400 arrive/)
    assert.match(
      Findings.map(({ Remedy }) => Remedy).join(),
      /on n2, run `ip link set \w+ mtu 1400`/,
    )
    await onHost(n2, 'ip link set eth0 mtu 1400')
    await expect()
  })

  test('the doctor names a flushed chain DOCKER, and a restart restores it', async () => {
    const flags = ['--mode', 'global', '--publish', 'mode=host,published=18099,target=80']
    await createService(fixture, 'direct', flags, fixture.web)
    await waitForSpread(fixture, 'direct', [1, 1, 1])
    await expect()
    await Promise.all([onHost(n1, 'iptables -t nat -F DOCKER'), onHost(n3, 'iptables -F DOCKER')])
    const { Findings } = await expectFindings(
      n1.daemon,
      [/^engine error: n1 and n3: .* flushed/],
      ['disk', 'published-ports'],
    )
    assert.match(Findings[0]?.Remedy ?? '', /restart docker/)
    await removeAndWait(fixture, 'direct')
    for (const { engine } of [n1, n3]) {
      await engine?.crash()
      await engine?.restart()
    }
    await expect()
  })

  test("the doctor names the engine's flushed rules, and a restart restores them", async () => {
    await Promise.all([onHost(n1, 'nft flush ruleset'), onHost(n3, 'iptables -F')])
    await expect(/^engine error: n1 and n3: the engine's iptables rules were flushed/)
    for (const { engine } of [n1, n3]) {
      await engine?.crash()
      await engine?.restart()
    }
    await expect()
  })
})
