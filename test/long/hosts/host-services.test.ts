// meshd beside the services of a host: firewalld, ufw, the engine's units and the journal. h1 has Debian 12
// with Engine 20.10, h2 Debian 13 with 26.1, and h3 Debian 12 with a current engine. Each test starts from the
// state that the one before it left.

import assert from 'node:assert/strict'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { inRunnerNetwork } from '#test/support/namespaces.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import {
  findingsOn,
  firewallScript,
  formCluster,
  installMeshd,
  runOnAll,
} from '#test/support/hosts/host-cluster.ts'
import { outputOf } from '#test/support/meshctl.ts'

/** Creates a global service that responds with its node's name, and has the name of its network. */
const createService = (name: string, networkFlags = '', flags = ''): string => `
  meshctl network create --driver overlay ${networkFlags} ${name}
  timeout 120 meshctl service create --name ${name} --mode global --network ${name} ${flags} --no-resolve-image \
    --stop-grace-period 1s --hostname '{{.Node.Hostname}}' busybox sh -c 'hostname >/tmp/index.html; exec httpd -f -h /tmp'`

/** Succeeds if six calls from a task to its own service all succeed, and reach all nodes. */
const callService = (name: string): string => `
  docker exec "$(docker ps --quiet --filter name=${name})" \
    sh -ec 'for _ in 1 2 3 4 5 6; do timeout 5 wget -qO- ${name}; done' | sort -u | xargs | grep 'h1 h2 h3'`

describe('the services of a host', { skip: hostsUnavailable() ?? false }, () => {
  let lan: DebianLan
  const h = (number: number): DebianHost => lan.hosts[number - 1] as DebianHost

  async function assertConnected(...services: string[]): Promise<void> {
    const calls = services.map(callService).join('\n')
    await Promise.all(lan.hosts.map((host) => host.poll(calls)))
  }

  /** Waits for a finding of the doctor, and runs the first command of its remedy on `host`. */
  async function applyRemedy(host: DebianHost, problem: RegExp, remedy: RegExp): Promise<void> {
    const command = await eventually(async () => {
      const findings = await findingsOn(h(1))
      const found = findings.find(({ Problem }) => problem.test(Problem))
      assert.match(found?.Remedy ?? JSON.stringify(findings), remedy)
      return /`(.*?)`/.exec(found?.Remedy ?? '')?.[1] ?? 'false'
    })
    await host.run(command)
    await eventually(async () => {
      const problems = (await findingsOn(h(1))).map(({ Problem }) => Problem)
      assert.doesNotMatch(problems.join('\n'), problem)
    })
  }

  before(async () => {
    lan = new DebianLan()
    await lan.boot(['bookworm', 'trixie', 'bookworm'])
    const unpack = inRunnerNetwork(join(productRoot, 'test/support/docker/unpack-engine.sh'))
    const engine = await outputOf(runProgram('env', unpack, { timeoutMs: 600_000 }), 'the engine')
    cpSync(engine.trim(), join(lan.share, 'engine'), { recursive: true })
    await h(3).run(`
      systemctl stop docker containerd
      for file in engine/*; do cp "$file" "$(command -v "$(basename "$file")" || echo /usr/bin)"; done
      systemctl start docker`)
    await installMeshd(lan, { busybox: {} })
    await formCluster(lan)
    await h(1).run(createService('early', '--internal'))
  })
  after(() => lan[Symbol.asyncDispose]())

  test('the journal has text with priorities, and no warning of a healthy start or stop', async () => {
    for (const host of [h(1), h(2)]) {
      await host.poll('[ "$(meshctl node ls | grep -c " Ready ")" = 3 ]')
      const cursor = await host.run('journalctl -n 0 --show-cursor | sed -n "s/^-- cursor: //p"')
      await host.run('systemctl stop meshd; systemctl start meshd')
      await assertConnected('early')
      const journal = `journalctl --quiet --identifier meshd --output cat --after-cursor '${cursor}'`
      assert.equal(await host.run(`${journal} --priority warning`), '')
      assert.match(await host.run(`${journal} --priority info..info`), /^raft leader changed /m)
      assert.doesNotMatch(await host.run(journal), /^[{<]/m)
    }
  })

  test("Debian 13's programs repair deleted rules and devices, and none of them fails", async () => {
    await h(2).run(`
      nft delete table ip mesh
      ip link delete "$(ip -brief link | grep -o '^mt-[0-9a-z]*')"`)
    await assertConnected('early')
    const log = await h(2).run('journalctl --quiet --identifier meshd --output cat')
    assert.equal(log.match(/another program changed the nftables rules/g)?.length, 1)
    assert.doesNotMatch(log, /\b(?:nft|ip|iptables|conntrack): /)
  })

  test('a stopped engine stays stopped, whatever meshd does', async () => {
    const start = 'systemctl show --property InactiveExitTimestampMonotonic docker'
    const started = await runOnAll(lan, start)
    await runOnAll(lan, 'systemctl stop docker')
    await h(2).run('systemctl restart meshd')
    await eventually(async () => {
      const finding = (await findingsOn(h(1))).find(({ Check }) => Check === 'engine')
      assert.equal(finding?.Remedy, 'systemctl start docker.service')
      assert.equal(finding.Nodes.length, 3)
    })
    const listContainers = 'docker -H unix:///run/meshd.sock ps'
    const { stderr } = await h(1).attempt(listContainers)
    assert.deepEqual(await runOnAll(lan, start), started)
    assert.deepEqual(await runOnAll(lan, 'pgrep --count httpd || true'), ['0', '0', '0'])
    await runOnAll(lan, `systemctl start docker; ${listContainers}`)
    assert.match(stderr, /docker.service is stopped/)
    await assertConnected('early')
  })

  test('old and new networks work if firewalld starts after the engine, also without the zone', async () => {
    await runOnAll(
      lan,
      `mv /usr/lib/firewalld/zones/meshd-bridges.xml /; ${firewallScript('firewalld')}`,
    )
    await h(1).run(createService('late', '', '--publish 8080:80'))
    await assertConnected('early', 'late')
    for (const { address } of lan.hosts) {
      assert.match(await (await fetch(`http://${address}:8080`)).text(), /^h\d\n$/)
    }
    // This firewalld leaves the engine's rules, so the task bridge is opened too.
    await h(1).run(`meshctl service create --name plain --constraint node.hostname==h2 \
      --no-resolve-image --stop-signal SIGKILL busybox sleep 9999`)
    await h(2).poll('firewall-cmd --zone trusted --list-interfaces | grep br-')
  })

  test('they work if the engine starts after firewalld, and after a reload', async () => {
    await runOnAll(lan, 'systemctl restart docker')
    await assertConnected('early', 'late')
    await runOnAll(lan, 'firewall-cmd --reload')
    await h(1).run(createService('inner', '--internal'))
    await assertConnected('early', 'late', 'inner')
  })

  test("with the package's zone, a reload leaves no bridge without one", async () => {
    await runOnAll(lan, 'mv /meshd-bridges.xml /usr/lib/firewalld/zones/')
    const daemon = '$(systemctl show --property MainPID --value meshd)'
    // A suspended daemon cannot add anything. The engine needs a moment to restore its own rules.
    const script = `
      kill -STOP ${daemon}; trap 'kill -CONT ${daemon}' EXIT
      firewall-cmd --reload
      for _ in 1 2 3 4 5; do if ${callService('inner')}; then exit 0; fi; done
      exit 1`
    await h(1).run(script)
    await assertConnected('early', 'late', 'inner')
  })

  test("the doctor's commands open what firewalld blocks", async () => {
    await h(2).run(`
      zone='firewall-cmd --permanent --zone meshd'
      $zone --remove-service meshd
      $zone --remove-port 8080/tcp
      $zone --add-port 2377/tcp --add-port 7946/tcp --add-port 7946/udp
      firewall-cmd --reload`)
    await applyRemedy(h(2), /^4789\/tcp is blocked/, /on h2, firewalld is active/)
    await applyRemedy(h(2), /8080\/tcp .* not from another node/, /in firewalld with/)
    const id = await h(1).run("meshctl network inspect -f '{{.Id}}' inner")
    await h(1).run(`firewall-cmd --zone block --change-interface mb-${id.slice(0, 12)}`)
    // The zone still forwards between its own interfaces, which is all that an overlay needs.
    await assertConnected('inner')
    await h(1).run('firewall-cmd --zone block --remove-forward')
    await applyRemedy(h(1), /^on inner, no traffic/, /^firewalld on h1 .* zone block/)
  })

  test("the doctor's command opens what ufw blocks", async () => {
    await h(2).run(`
      systemctl disable --now firewalld
      ${firewallScript('ufw')}
      ufw delete allow 80,443,8080/tcp`)
    await applyRemedy(h(2), /8080\/tcp .* not from another node/, /in ufw with/)
    await assertConnected('early', 'late', 'inner')
    assert.equal((await h(2).attempt('systemctl is-active firewalld')).stdout, 'inactive\n')
  })

  test('an engine that is only enabled through its socket starts at boot', async () => {
    await h(2).run('systemctl disable docker.service; systemctl enable docker.socket')
    await h(2).shutDown()
    await h(2).boot()
    await h(2).poll('systemctl is-active docker')
    await assertConnected('inner')
  })

  test("firewalld's configuration stays valid when the package is purged", async () => {
    await h(1).run('dpkg --purge meshd; firewall-cmd --check-config; firewall-cmd --reload')
    assert.match(await h(1).run('firewall-cmd --zone meshd --list-services'), /\bssh\b/)
  })
})
