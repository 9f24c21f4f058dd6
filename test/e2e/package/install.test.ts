// The Debian package on a machine with a real systemd and Docker, from the install to the purge. Each test
// starts from the state that the one before it left.

import assert from 'node:assert/strict'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import { eventually } from '#test/support/eventually.ts'
import {
  architecture,
  buildPackages,
  documentedCommands,
  runPackageWithOnly,
} from '#test/support/package/documents.ts'
import {
  bootMachine,
  machineUnavailable,
  type BootedMachine,
} from '#test/support/package/machine.ts'
import { hasLockedProgram } from '#test/support/hosts/locked-program.ts'
import { nextPatchVersion } from '#test/support/package/next-release.ts'

const debOf = (version: string): string => `meshd_${version}_${architecture}.deb`

/** Uses everything that a purge has to remove, and a volume. */
const composeFile = `
services:
  db:
    image: busybox
    command: sh -c 'echo kept >/data/file; exec nc -ll -p 7 -e cat'
    stop_signal: SIGKILL
    ports: ['7007:7']
    secrets: [password]
    volumes: ['data:/data', '/var/run/docker.sock:/var/run/docker.sock']
volumes:
  data:
secrets:
  password:
    file: compose.yaml
`

const importBusybox = `
mkdir -p /tmp/image/bin
cp "$(command -v busybox)" /tmp/image/bin/
for name in sh nc cat; do ln -s busybox /tmp/image/bin/$name; done
tar -C /tmp/image -c . | docker import - busybox`

/** Prints what meshd may add to the engine and the kernel. */
const listHostState = `
docker ps --all --format '{{.Names}}'
docker network ls --format '{{.Name}}' | sort
docker images --format '{{.Repository}}'
docker context ls --quiet
ip -brief link | cut -d' ' -f1
ip rule
ip -4 route show table all | grep -v docker0
nft list tables | grep mesh || true
iptables -S INPUT
getent group meshd meshd-ingress || true
getent passwd meshd-ingress || true
find /proc/[0-9]*/exe -lname '*meshd*' 2>/dev/null || true`

const listNodesAsUser = (groups: string): string =>
  `HOME=/tmp setpriv --reuid 1234 --regid 1234 ${groups} meshctl node ls`

const skip = machineUnavailable('curl') ?? false

describe('the Debian package', { skip }, () => {
  let machine: BootedMachine
  let cleanState: string
  const run = (script: string): Promise<string> => machine.run(script)
  const poll = (script: string): Promise<string> => eventually(() => run(script), 120_000, 500)
  const daemonPid = (): Promise<string> => run('systemctl show --property MainPID --value meshd')
  const containerIds = (): Promise<string> => run('docker -c default ps --quiet | sort')
  /** Runs `script` while one connection to a published port is open, and uses it afterwards. */
  const withOpenConnection = (script: string): Promise<string> =>
    run(`
      exec 3<>/dev/tcp/10.0.0.1/7007
      echo before >&3; read -r -t 60 line <&3; [ "$line" = before ]
      { ${script}; } 3>&-
      echo after >&3; read -r -t 60 line <&3; [ "$line" = after ]`)

  before(async () => {
    machine = await bootMachine()
    writeFileSync(join(machine.share, 'compose.yaml'), composeFile)
    await run(`[ ! -e ${productRoot}/package.json ]; ${importBusybox}`)
    // A firewall that drops something makes meshd add its rules for DNS.
    await run('iptables -A INPUT -p tcp --dport 9 -j DROP')
    cleanState = await run(listHostState)
  })
  after(() => machine[Symbol.asyncDispose]())

  test("npm run package builds this machine's package with nothing but dpkg-deb", async () => {
    const dist = join(machine.share, 'dist')
    const { code, stderr } = await runPackageWithOnly(['dpkg-deb'], '--no-compress', '--out', dist)
    assert.equal(code, 0, stderr)
    assert.deepEqual(readdirSync(dist).toSorted(), [
      'SHA256SUMS',
      debOf(productVersion),
      'sbom.cdx.json',
    ])
  })

  test('the package refuses a data directory that is too new, and installs nothing', async () => {
    for (const [dir, config] of [
      ['/var/lib/meshd', '#data-dir: /unused'],
      ['/var/lib/old data', 'data-dir: "/var/lib/old data" # moved'],
    ]) {
      await run(`mkdir /etc/meshd '${dir}'
        echo '${config}' >/etc/meshd/config.yaml; echo 9.0.0 >'${dir}/version'; touch '${dir}/identity.json'`)
      const { code, stderr } = await machine.attempt(`dpkg -i dist/${debOf(productVersion)}`)
      assert.match(stderr, /older than meshd 9.0.0, which wrote.*\ntry: /)
      assert.equal(code, 1)
      await run(
        `[ ! -e /usr/lib/meshd ]; rm -r /etc/meshd '${dir}/version' '${dir}/identity.json'; rmdir '${dir}'`,
      )
    }
  })

  test("the guide's commands install meshd, create a cluster and run a service", async () => {
    const [install = ''] = documentedCommands('docs/install.md', 'The Debian package')
    const commands = [
      install.replace('./', './dist/'),
      ...documentedCommands('docs/install.md', 'Create or join a cluster'),
      'docker node ls',
      'meshctl service create --name hello --replicas 2 --publish 8081:80 meshd/whoami',
      'curl 10.0.0.1:8081',
    ]
    const outputs: string[] = []
    for (const command of commands) outputs.push(await run(command))
    const outputOf = (start: string): string =>
      outputs[commands.findIndex((command) => command.startsWith(start))] ?? ''
    const contextCommands = commands.filter((command) => command.startsWith('docker context'))
    assert.equal(contextCommands.length, 2)
    for (const command of contextCommands) assert.ok(outputOf('apt').includes(command), command)
    assert.match(
      outputOf('docker swarm init'),
      /docker swarm join --token SWMTKN-\S+ 10.0.0.1:2377/,
    )
    assert.match(outputOf('docker node ls'), /machine1 .* Leader/)
    assert.match(outputOf('curl'), /^task: \w+$/m)
    const swarmState = 'docker -c default info --format {{.Swarm.LocalNodeState}}'
    assert.equal(await run(swarmState), 'inactive')
  })

  test('the journal has text lines with their priorities', async () => {
    const journal = 'journalctl --identifier meshd --output cat'
    assert.match(await run(`${journal} --priority info..info`), /^raft leader changed /m)
    assert.doesNotMatch(await run(journal), /^[{<]/m)
  })

  test('meshctl deploys a stack', async () => {
    await run('meshctl stack deploy -c compose.yaml shop')
    assert.match(await run('meshctl stack ps shop'), /shop_db\.1 .* Running +Running/)
  })

  test('the unit is valid and enabled, and only the group meshd may use the socket', async () => {
    assert.equal(
      await run('systemd-analyze verify --man=no meshd.service meshd-routes.service 2>&1'),
      '',
    )
    assert.equal(await run('systemctl is-enabled meshd'), 'enabled')
    assert.match(await run(listNodesAsUser('--groups meshd')), /machine1/)
    assert.match(
      (await machine.attempt(listNodesAsUser('--clear-groups'))).stderr,
      /permission.*\ntry: use sudo/,
    )
  })

  test('the ingress has its own user without groups, three capabilities, and a locked program', async () => {
    const status = await run('cat /proc/$(cat /var/lib/meshd/ingress.pid)/status')
    const uid = await run('id -u meshd-ingress')
    const gid = await run('id -g meshd-ingress')
    assert.match(status, new RegExp(`^Uid:(\\t${uid}){4}\\nGid:(\\t${gid}){4}$`, 'm'))
    assert.match(status, /^Groups:\s*\nNStgid:/m)
    assert.match(status, /^CapPrm:\t0+6400\n[^]*^NoNewPrivs:\t1\nSeccomp:\t2$/m)
    assert.ok(hasLockedProgram(status), status)
  })

  test('a restart applies the configuration file, and keeps tasks and connections', async () => {
    const pid = await daemonPid()
    const containers = await containerIds()
    assert.equal(await run('stat -c %a /etc/meshd/config.yaml'), '600')
    await run('echo "label: [zone=a]" >>/etc/meshd/config.yaml')
    await withOpenConnection('systemctl restart meshd')
    assert.notEqual(await daemonPid(), pid)
    await poll('[ "$(docker node inspect self -f {{.Description.Engine.Labels.zone}})" = a ]')
    assert.equal(await containerIds(), containers)
  })

  test('an upgrade keeps tasks, connections, the settings and the files in use', async () => {
    const containers = await containerIds()
    await buildPackages(machine.share, '--no-compress', '--version', nextPatchVersion)
    const output = await withOpenConnection(`dpkg --refuse-downgrade -i ${debOf(nextPatchVersion)}`)
    assert.doesNotMatch(output, /docker context/)
    assert.equal(await run('meshctl version --format {{.Server.Version}}'), nextPatchVersion)
    await run('curl --fail 10.0.0.1:8081; grep ^label /etc/meshd/config.yaml')
    assert.equal(await containerIds(), containers)
    // The socket relay still runs the former version.
    assert.equal(
      await run(`/usr/lib/meshd/releases/${productVersion}/bin/meshd -v`),
      productVersion,
    )
  })

  test('a removal closes the ports, and a new install continues with the same cluster', async () => {
    const services = await run('meshctl service ls --quiet')
    await run('dpkg --remove meshd; [ ! -e /usr/lib/meshd ]')
    assert.equal((await machine.attempt('curl 10.0.0.1:8081')).code, 7)
    await run(`dpkg -i ${debOf(nextPatchVersion)}`)
    await poll('curl --fail --max-time 10 10.0.0.1:8081')
    assert.equal(await poll('meshctl service ls --quiet'), services)
  })

  test('a purge leaves nothing but volumes', async () => {
    await eventually(
      async () => {
        const usedState = await run(listHostState)
        for (const item of ['hello.1', 'shop_default', 'meshd/whoami', 'mt-', 'fwmark', 'mb-+']) {
          assert.ok(usedState.includes(item), `${item} is missing from:\n${usedState}`)
        }
      },
      120_000,
      500,
    )
    await run('dpkg --purge meshd')
    assert.equal(await run(listHostState), cleanState)
    // A character device in the overlay's upper folder marks a deleted file.
    const files = await run(`find /srv/changes /run /dev/shm /root -iname '*mesh*' ! -type c`)
    assert.equal(files, '')
    assert.equal(await run('cat /var/lib/docker/volumes/shop_data/_data/file'), 'kept')
  })
})
