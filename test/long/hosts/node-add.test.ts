// `meshctl node add`, `upgrade` and `uninstall` on booted machines with sshd.
// Each test starts from the state that the one before it left.
//
// h1: Debian 12 with a Swarm and two addresses, as root. h2: Debian 13, with sudo and a password.
// h3: Debian 12 without an engine, with sudo and no password.
// No sshd allows forwarding, and h1 gets `ufw limit`.

import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { productVersion } from '#platform/runtime/paths.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { failuresDuring, runOnAll } from '#test/support/hosts/host-cluster.ts'
import { createWorkstation, type Workstation } from '#test/support/hosts/workstation.ts'
import { architecture, buildPackages } from '#test/support/package/documents.ts'
import { eventually } from '#test/support/eventually.ts'
import { nextPatchVersion } from '#test/support/package/next-release.ts'
import { debianVersionOf } from '#clients/meshctl/provision/apt-source.ts'

const password = 'a-sudo-password'
const all = 'root@h1 ops@h2 ops@h3'
const undo = (args: string): string => `meshctl node uninstall --yes ${args} <<<${password}`

describe('meshctl node add', { skip: hostsUnavailable('ssh', 'docker') ?? false }, () => {
  let lan: DebianLan
  let laptop: Workstation
  const h = (number: number): DebianHost => lan.hosts[number - 1] as DebianHost
  const withPackage = (version: string): string =>
    `--package ${lan.share}/meshd_${version}_${architecture}.deb <<<${password}`
  const add = (args: string): string => `meshctl node add ${args} ${withPackage(productVersion)}`
  const upgrade = (version: string): string => `meshctl node upgrade ${all} ${withPackage(version)}`
  const versions = (): Promise<string[]> =>
    runOnAll(lan, "dpkg-query -Wf '${Version}' meshd || true")
  const daemonPids = (): Promise<string[]> => runOnAll(lan, 'systemctl show -p MainPID meshd')

  async function assertFails(script: string, exitCode: number, message: RegExp): Promise<void> {
    const { code, stdout } = await laptop.attempt(script)
    assert.match(stdout, message)
    assert.equal(code, exitCode)
  }

  before(async () => {
    lan = new DebianLan()
    await lan.boot(['bookworm', 'trixie', 'bookworm'])
    laptop = await createWorkstation(lan)
    await h(1).run(`ip address add 198.18.62.1/24 dev eth0
      docker swarm init --advertise-addr ${h(1).address}`)
    await h(2).run(`useradd -m -G sudo ops; echo ops:${password} | chpasswd`)
    await h(3).run(`useradd -m ops; echo 'ops ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ops
      systemctl stop docker.socket docker; apt-get remove docker.io; rm -f /run/docker.sock`)
    for (const version of [productVersion, nextPatchVersion]) {
      await buildPackages(lan.share, '--no-compress', '--version', version)
    }
  })
  after(() => lan[Symbol.asyncDispose]())

  test('a wrong host, port, password or architecture, or a full disk, changes no machine', async () => {
    await assertFails(add('root@h1 root@198.18.61.9'), 5, /61.9: cannot log in\n.*No route to host/)
    await assertFails(add('root@h1 ops@h3:2222'), 5, /port 2222: Connection refused/)
    await assertFails(add(`root@h1 root@${h(1).address}`), 2, /are the same machine/)
    await assertFails(`${add(all)}-wrong`, 1, /ops@h2: cannot become root\n.*incorrect password/)
    const other = `meshd_${productVersion}_riscv64.deb`
    const addOther = `touch ${other}; meshctl node add root@h1 --package ${other}`
    await assertFails(addOther, 2, /root@h1 needs a package for a..64/)
    await h(3).run('mount -t tmpfs -o size=4k tmpfs /var/tmp; echo >/var/tmp/full')
    await assertFails(add(all), 4, /ops@h3 has 0 ?B of free disk space/)
    await h(3).run('umount /var/tmp')
    assert.deepEqual(await versions(), ['', '', ''])
  })

  test('a disk that fills up during the install is named', async () => {
    await h(2).run('mkdir /usr/lib/meshd; mount -t tmpfs -o size=1m tmpfs /usr/lib/meshd')
    await assertFails(add('ops@h2'), 1, /cannot install meshd\n.*No space left/)
    await h(2).run('umount /usr/lib/meshd; [ -z "$(find /var/tmp -name meshd.deb)" ]')
  })

  test("the doctor's error on the last machine keeps the first from creating a cluster", async () => {
    await h(2).run('systemctl mask --now docker.socket docker.service')
    await assertFails(add('root@h1 ops@h2'), 8, /because ops@h2 has a problem\n.*engine/)
    await h(2).run('systemctl unmask docker.socket docker; systemctl start docker.socket docker')
    assert.match(await h(1).run('meshctl info'), /Swarm: inactive/)
  })

  test("a join that the manager's ufw blocks prints the command that opens it", async () => {
    await h(2).run('! id -Gn ops | grep -w meshd')
    await h(1).run('apt-get install ufw; ufw limit 22/tcp; ufw allow 8080/tcp; ufw --force enable')
    const { stdout } = await laptop.attempt(add('root@h1 ops@h2'))
    assert.match(stdout, /on h1, ufw blocks[^]*for ip in 198.18.61.1 198.18.61.2;/)

    const refusal = await laptop.attempt(add('ops@h2 ops@h3'))
    const command = /`(for ip in .*; done)`/.exec(refusal.stdout)?.[1]
    assert.ok(command, refusal.stdout)
    assert.equal(refusal.code, 4)
    assert.equal((await versions())[2], '')
    await h(1).run(command)
  })

  test('ten commands in a row pass `ufw limit`', async () => {
    await laptop.run('for _ in {1..10}; do meshctl node ls --quiet; done')
  })

  test('a closed port stops a join, and a repetition completes three managers', async () => {
    const rule = 'INPUT -i eth0 -p tcp -m multiport --dports 2377,7946,4789 -j DROP'
    await h(3).run(`iptables -A ${rule}`)
    await assertFails(
      add(all),
      1,
      /ops@h3: joining [^]*\nwarning: .* two managers.*\nerror: [^]*(2377|7946|4789)/,
    )
    await h(3).run(`iptables -D ${rule}`)
    const output = await laptop.run(add(all))
    assert.match(output, /3 managers and 0 workers/)
    assert.doesNotMatch(output, /installing|created/)
  })

  test('meshctl and a docker context reach the cluster, and docker is not switched', async () => {
    const contexts = await laptop.run('meshctl context ls')
    assert.match(contexts, /meshd \* +ssh:..root@h1,ssh:..ops@h2,ssh:..ops@h3/)
    assert.equal(await laptop.run('docker -c meshd node ls --format {{.Hostname}}'), 'h1\nh2\nh3')
    assert.equal(await laptop.run('docker context inspect -f {{.Name}}'), 'default')
    assert.equal(await h(1).run('docker node ls --format {{.Hostname}}={{.Status}}'), 'h1=Ready')
  })

  test("sudo's log of command lines has no token and no password", async () => {
    const journal = await h(2).run('journalctl --all --output cat')
    assert.match(journal, /COMMAND=.*usermod/)
    assert.doesNotMatch(journal, new RegExp(`SWMTKN|${password}`))
  })

  test("an installed meshctl gets a context without a restart, and leaves Debian 12's docker alone", async () => {
    const pids = await daemonPids()
    const output = await h(1)
      .run(`install -D -m 600 key ~/.ssh/id_ed25519; cp ssh_config ~/.ssh/config
      export MESH_CONFIG=/tmp/config DOCKER_CONFIG=/tmp/config
      meshctl node add --context other ops@h3 2>&1; meshctl node ls`)
    assert.match(output, /h2 +Ready/)
    assert.match(output, /docker got no context.*remote-access.md/)
    await h(3).run('[ ! -e ~ops/.docker ]')
    assert.deepEqual(await daemonPids(), pids)
  })

  test('a second context gains each manager that is named', async () => {
    const output = await laptop.run(`meshctl node add --context second ops@h3
      meshctl node add root@h1; meshctl context use meshd; meshctl context ls`)
    assert.match(output, /second +ssh:..ops@h3,ssh:..root@h1/)
  })

  test('an upgrade stops at the first problem, unlocks managers, and fails no request', async () => {
    await laptop.run(`meshctl swarm update --autolock=true >/dev/null
      meshctl service create --quiet --name web --replicas 2 --publish 8080:80 meshd/whoami`)
    const leader = /(h\d) Leader/.exec(
      await laptop.run("meshctl node ls --format '{{.Hostname}} {{.ManagerStatus}}'"),
    )?.[1]
    const [first, second] = lan.hosts.filter(({ name }) => name !== leader)
    const urls = lan.hosts.map(({ address }) => `http://${address}:8080/`)
    const failed = await failuresDuring({ urls, periodMs: 50, keepAliveClients: 0 }, async () => {
      await second?.run('apt-mark hold meshd')
      await assertFails(upgrade(nextPatchVersion), 1, /cannot install meshd\n.*Held packages/)
      const expected = lan.hosts.map((host) => (host === first ? nextPatchVersion : productVersion))
      assert.deepEqual(await versions(), expected.map(debianVersionOf))
      await second?.run('apt-mark unhold meshd')
      await laptop.run(upgrade(nextPatchVersion))
    })
    assert.deepEqual(failed, [])
    assert.deepEqual(await versions(), [nextPatchVersion, nextPatchVersion, nextPatchVersion])
    await assertFails(upgrade(productVersion), 4, /which is newer than/)
  })

  test('the undo refuses to lose the quorum', async () => {
    await laptop.run('meshctl swarm update --autolock=false')
    const waitFor = (status: RegExp) =>
      eventually(
        async () => assert.match(await laptop.run('meshctl node ls'), status),
        90_000,
        2000,
      )
    await h(3).run('systemctl stop meshd')
    await waitFor(/h3 .*Unreachable/)
    await assertFails(undo('root@h1'), 4, /no quorum without h1/)
    await h(3).run('systemctl start meshd')
    await waitFor(/h3 +Ready +Active +(Reachable|Leader)/)
  })

  test("the undo moves a manager's volume, and both contexts follow", async () => {
    const file = '/var/lib/docker/volumes/data/_data/file'
    await laptop.run(`meshctl service create --quiet --name db --constraint node.hostname==h1 \\
      --mount src=data,dst=/data meshd/whoami`)
    await h(1).run(`echo kept >${file}`)
    await assertFails(undo('root@h1'), 4, /without a node\n.*may run service db/)

    await laptop.run(`meshctl service update --quiet db --label-add mesh.volume.on-drain=stay \\
      --constraint-rm node.hostname==h1 --constraint-add node.hostname!=h2`)
    await assertFails(undo('root@h1'), 4, /active again\n[^]*would lose data\n.*volume data/)

    await laptop.run('meshctl service update --quiet db --label-rm mesh.volume.on-drain')
    assert.match(await laptop.run(undo('root@h1')), /now on h3[^]*two managers/)
    assert.equal(await h(3).run(`cat ${file}`), 'kept')
    assert.equal(await laptop.run('docker -c meshd node ls --format {{.Hostname}}'), 'h2\nh3')
    assert.match((await laptop.attempt('meshctl doctor')).stdout, /warning: .*two managers/)
  })

  test('the last node needs --accept, and takes the contexts with it', async () => {
    await assertFails(undo('ops@h2 ops@h3'), 4, /removed the node h2[^]*it is the last node/)
    await laptop.run(undo('--accept state:cluster ops@h3'))
    assert.deepEqual(await versions(), ['', '', ''])
    assert.doesNotMatch(await laptop.run('meshctl context ls; docker context ls'), /^meshd /m)
  })

  test('a purged machine is added again, also with the data directory of an earlier release', async () => {
    await h(3).run('mkdir /var/lib/meshd; echo 1.0.0 >/var/lib/meshd/version')
    assert.match(await laptop.run(add('ops@h3')), /1 manager and 0 workers/)
  })
})
