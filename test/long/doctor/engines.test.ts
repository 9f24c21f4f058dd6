// Breaks each check of `meshctl doctor` in turn, on three real engines. One cause must give one finding.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import {
  containerRunsOf,
  createService,
  removeAndWait,
  waitForSpread,
  waitForStatus,
} from '#test/e2e/engines/scenario-context.ts'
import { addFirewall, startChecked } from '#test/e2e/networks/doctor-scenarios.ts'
import { createOverlay, onHost, vipOf } from '#test/e2e/networks/echo-service.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { expectFindings, findLeaks, saveBundle } from '#test/support/doctor.ts'
import { ok } from '#test/support/meshctl.ts'

describe('meshctl doctor on real engines', { skip: enginesUnavailable() }, () => {
  let fixture: EngineFixture
  let [n1, n2, n3] = [] as unknown as [Machine, Machine, Machine]
  const expect = (...findings: RegExp[]) => expectFindings(n1.daemon, findings)

  before(async () => {
    fixture = await EngineFixture.ofEngines(['current', 'system', 'system'])
    ;[n1, n2, n3] = fixture.machines
    await startChecked(fixture)
    await createOverlay(fixture, 'inner', '--internal')
    await createOverlay(fixture, 'empty')
    const flags = ['--mode', 'global', '--network', 'inner', '--endpoint-mode', 'dnsrr']
    await createService(fixture, 'inner', flags)
    await waitForSpread(fixture, 'inner', [1, 1, 1])
  })
  after(() => fixture[Symbol.asyncDispose]())

  test('a healthy cluster is clean, and its tasks, traffic and logs are not disturbed', async (t) => {
    await expect()
    const runs = await containerRunsOf(fixture, 'checked')
    const logLengths = fixture.machines.map(({ daemon }) => daemon.log().length)
    const failures = await fixture.underLoad(18_400, fixture.machines, async () => {
      for (const { daemon } of [...fixture.machines, ...fixture.machines]) {
        const { code, stdout } = await daemon.meshctl('doctor', '--verbose')
        assert.equal(code, 0, stdout)
        assert.match(stdout, /traffic and DNS on 2 networks; not checked: empty \(no container/)
        if (daemon === n3.daemon) t.diagnostic(stdout)
      }
    })
    assert.deepEqual(failures, [])
    assert.deepEqual(await containerRunsOf(fixture, 'checked'), runs)
    for (const [at, { daemon }] of fixture.machines.entries()) {
      assert.doesNotMatch(daemon.log().slice(logLengths[at]), /rejected|refused|aborted/)
    }
  })

  for (const [protocol, port, severity] of [
    ['tcp', 2377, 'error'],
    ['tcp', 7946, 'error'],
    ['udp', 7946, 'warning'],
    // A call-back replaces it.
    ['tcp', 4789, 'warning'],
  ]) {
    test(`${port}/${protocol} is blocked into one node`, async () => {
      await using _ = await addFirewall(n3, 'input', `${protocol} dport ${port} drop`)
      await expect(
        new RegExp(
          `^cluster-ports ${severity}: ${port}/${protocol} is blocked from n1 and n2 to n3 `,
        ),
      )
    })
  }

  test('a port is blocked out of one node', async () => {
    await using _ = await addFirewall(n2, 'output', 'tcp dport 2377 reject')
    await expect(/^cluster-ports error: 2377\/tcp is blocked from n2 to n1 and n3 /)
  })

  test('a port is blocked between two nodes, in one direction', async () => {
    await using _ = await addFirewall(
      n2,
      'input',
      `ip saddr ${n3.daemon.address} udp dport 7946 drop`,
    )
    await expect(/^cluster-ports warning: 7946\/udp is blocked from n3 to n2 /)
  })

  test('forwarded packets are dropped on one node', async () => {
    await using _ = await addFirewall(n2, 'forward', 'iifname "mb-*" drop')
    await expect(/^networks error: on checked and inner, .* on n2 and those on n1 and n3 /)
  })

  test('DNS is blocked', async () => {
    await using _ = await addFirewall(n2, 'input', 'udp dport 7953 drop')
    await expect(/^networks error: n2: containers cannot resolve .* on checked and inner /)
  })

  test('a virtual IP is blocked', async () => {
    const vip = await vipOf(fixture, 'checked')
    await using _ = await addFirewall(n2, 'forward', `ct original ip daddr ${vip} drop`)
    await expect(/^networks error: n2: .* not a service's virtual IP, on checked /)
  })

  test('IP forwarding is off', async () => {
    await onHost(n2, 'echo 0 >/proc/sys/net/ipv4/ip_forward')
    try {
      await expect(/^kernel error: n2: IP forwarding is off/)
    } finally {
      await onHost(n2, 'echo 1 >/proc/sys/net/ipv4/ip_forward')
    }
  })

  test('a firewall closes a published port to other machines', async () => {
    await using _ = await addFirewall(n2, 'input', 'iifname "eth0" tcp dport 18400 drop')
    await expect(/^published-ports warning: n2: connections to 18400\/tcp \(checked\) succeed/)
    assert.equal((await n1.daemon.meshctl('doctor', '--strict')).code, 8)
  })

  test('a firewall closes a published port altogether', async () => {
    await using _ = await addFirewall(n2, 'input', 'tcp dport 18400 reject')
    await expect(/^published-ports error: n2: connections to 18400\/tcp \(checked\) fail/)
  })

  test('a node cannot reach its own task', async () => {
    await using _ = await addFirewall(n2, 'output', 'tcp dport 80 reject')
    await expect(/^published-ports error: n2: a task behind 18400\/tcp \(checked\) does not/)
  })

  test('another program has a published port', async () => {
    const listen = ['busybox', 'httpd', '-f', '-p', '18401', '-h', fixture.dir]
    const [file = '', ...args] = [...(n3.engine?.host.prefix ?? []), ...listen]
    using _ = spawn(file, args, { stdio: 'ignore' })
    await createService(fixture, 'taken', ['-p', '18401:80'], fixture.web)
    await expect(/^published-ports error: n3: cannot open 18401\/tcp \(taken\)/)
    await removeAndWait(fixture, 'taken')
  })

  test('a task does not listen on its target port, and another cannot be placed', async () => {
    await createService(fixture, 'deaf', ['-p', '18402:81'], fixture.web)
    await createService(fixture, 'nowhere', ['-p', '18403:80', '--constraint', 'node.id==none'])
    await expect(
      /^published-ports error: nothing serves 18402\/tcp: .* deaf do not listen on port 81; they listen on 80$/,
      /^published-ports error: nothing serves 18403\/tcp: (there is no ready task of|service) nowhere/,
    )
    await ok(n1, 'service', 'stop', '-d', 'deaf', 'nowhere')
    await expect()
    await removeAndWait(fixture, 'deaf', 'nowhere')
  })

  test('a follower gets small packets only, and lags', async () => {
    const leader = await ok(n1, 'node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
    const follower = leader.includes('n3 Leader') ? n2 : n3
    const rules = ['dport', 'sport'].map((side) => `tcp ${side} 7946 meta length gt 200 drop`)
    await using _ = await addFirewall(follower, 'input', ...rules)
    await ok(n1, 'node', 'update', '--label-add', 'a=b', 'n1')
    await expect(new RegExp(`^raft error: ${follower.name}: its Raft log lags`))
  })

  test("the engine's errors reach the bundle without the arguments that they quote", async () => {
    await expect()
    const once = ['--restart-condition', 'none']
    await createService(fixture, 'badexec', once, ['busybox', 'mysql --password=MARKER'])
    const options = 'volume-opt=type=nonesuch,volume-opt=device=MARKER,volume-opt=o=pass=MARKER'
    await createService(fixture, 'badmount', [...once, '--mount', `dst=/a,${options}`])
    await waitForStatus(fixture, 'badexec', /exec: "mysql \[hidden\]"/)
    await waitForStatus(fixture, 'badmount', /MARKER/)
    const { files } = await saveBundle(n1.daemon)
    assert.deepEqual(findLeaks(files, ['MARKER']), [])
    assert.match(files.get('state/task.json') ?? '', /executable file not found/)
    await removeAndWait(fixture, 'badexec', 'badmount')
  })

  test('an engine hangs, and then is stopped', async () => {
    n3.engine?.hang()
    await expect(/^engine error: n3: the container engine does not respond \("no response/).finally(
      () => n3.engine?.resume(),
    )
    await n3.engine?.crash()
    await expect(/^engine error: n3: the container engine does not respond \("E/)
    await n3.engine?.restart()
    await expect()
  })

  // From here on, n3 is a worker.
  const twoManagers = /^raft warning: the cluster has two managers, n1 and n2/

  test('a drained node is no problem, and a worker checks itself', async () => {
    await ok(n1, 'node', 'update', '--availability', 'drain', '--role', 'worker', 'n3')
    await waitForSpread(fixture, 'checked', [1, 1, 0])
    await expect(twoManagers)
    const { Nodes } = await expectFindings(n3.daemon, [twoManagers])
    assert.deepEqual(
      Nodes.map(({ IsChecked }) => IsChecked),
      [false, false, true],
    )
  })

  test('a machine is cut off', async () => {
    await using _ = await addFirewall(n3, 'input', 'iifname "eth0" drop')
    await expect(/^nodes error: n3: no response on any cluster port/, twoManagers)
  })
})
