// One machine behind each kind of firewall. The printed command must let a real client in.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { onHost } from '#test/e2e/networks/echo-service.ts'
import { runProgram } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { ok, succeeded } from '#test/support/meshctl.ts'

const meshctl = join(import.meta.dirname, '../../../bin/meshctl')

const firewalls = [
  {
    name: 'ufw',
    port: 8081,
    on: 'ufw limit 22/tcp; ufw --force enable',
    off: 'ufw disable; iptables -F INPUT',
  },
  {
    name: 'iptables',
    port: 8082,
    on: 'iptables -A INPUT -i eth0 -m conntrack --ctstate NEW -j REJECT',
    off: 'iptables -F INPUT',
  },
  {
    name: 'nftables',
    port: 8083,
    on: 'nft "table inet host { chain in { type filter hook input priority 0; policy drop; iif lo accept; ct state established,related accept; }; }"',
    off: 'nft delete table inet host',
  },
]

describe('one machine with a firewall', { skip: enginesUnavailable() }, () => {
  let fixture: EngineFixture
  let node: Machine
  let laptop: Machine

  /** Runs a script on the node, with a private copy of ufw's configuration. */
  const onNode = (script: string) =>
    onHost(
      node,
      `unshare -m sh -ec '
      if [ -d /etc/ufw ]; then
        [ -d ${fixture.dir}/ufw ] || cp -a /etc/ufw ${fixture.dir}
        mount --bind ${fixture.dir}/ufw /etc/ufw
      fi
      ${script}'`,
    )
  const onLaptop = (...command: string[]) => {
    const [file = '', ...args] = [...(laptop.engine?.host.prefix ?? []), ...command]
    return runProgram(file, args)
  }
  const isReachable = async (port: number): Promise<boolean> =>
    (await onLaptop('curl', '--noproxy', '*', '-m', '2', `${node.daemon.address}:${port}`)).code ===
    0
  const create = (port: number) => [
    'service',
    'create',
    '--no-resolve-image',
    '-p',
    `${port}:80`,
    ...fixture.web,
  ]

  before(async () => {
    fixture = await EngineFixture.ofEngines(['system', 'system', 'system'], {
      place: (_lan, number) => ({ role: number === 1 ? 'manager' : 'worker' }),
    })
    ;[node, laptop] = fixture.machines
    for (const { daemon, name } of fixture.machines.slice(1)) {
      await ok(daemon, 'swarm', 'leave')
      await ok(node, 'node', 'rm', '--force', name)
    }
  })
  after(() => fixture[Symbol.asyncDispose]())

  for (const { name, port, on, off } of firewalls) {
    const skip = name === 'ufw' && !existsSync('/usr/sbin/ufw') && 'needs ufw'
    test(
      `the deploy, edge enable and the doctor print the command for ${name}`,
      { skip },
      async (t) => {
        await onNode(on)
        t.after(() => onNode(off))
        const blocked = new RegExp(`${name} blocks .*${port}/tcp`)

        const { stdout, stderr } = await succeeded(node.daemon.meshctl(...create(port)))
        assert.match(stdout, /published, but not reachable/)
        assert.match(stderr, blocked)
        assert.match(await ok(node, 'doctor'), blocked)
        assert.match(
          (await node.daemon.meshctl('edge', 'enable')).stderr,
          /blocks 80\/tcp and 443\/tcp; run/,
        )
        await ok(node, 'edge', 'disable')
        assert.equal(await isReachable(port), false)

        await onNode(/run `(.*?)` there/.exec(stderr)?.[1] ?? 'false')
        assert.equal(await isReachable(port), true)
        assert.doesNotMatch(await ok(node, 'doctor'), blocked)
      },
    )
  }

  test('meshctl on another machine finds a firewall that the node cannot see', async () => {
    const tlsDir = join(fixture.dir, 'me')
    await ok(node, 'user', 'add', 'me', '--role', 'admin', '--output', tlsDir)
    const remote = (...args: string[]) =>
      succeeded(
        onLaptop(meshctl, '-H', `tcp://${node.daemon.address}:2377`, '--tls-dir', tlsDir, ...args),
      )
    await onHost(laptop, 'iptables -A OUTPUT -p tcp --dport 8085 -j DROP')

    assert.match((await remote(...create(8084))).stdout, /reachable at:/)
    assert.match((await remote(...create(8085))).stdout, /published, but not reachable/)
    assert.match((await remote('doctor')).stdout, /this machine cannot connect to 8085\/tcp at /)
  })
})
