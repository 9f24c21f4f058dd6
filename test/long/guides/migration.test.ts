// Runs the commands of docs/migrating.md on a real Swarm of three engines.
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, runProgram, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import {
  SwarmEngines,
  swarmUnavailable,
  type SwarmEngine,
} from '#test/support/docker/swarm-engines.ts'
import { lines, ok } from '#test/support/meshctl.ts'

const root = join(import.meta.dirname, '../../..')
const guide = readFileSync(join(root, 'docs/migrating.md'), 'utf8')
const [save, reveal, pause, leaveSwarm, init, importAll, start, leaveMeshd, ...unused] = [
  ...guide.matchAll(/```sh\n([^]*?)```/g),
].map((match) => match[1])

// Without IPVS, a Swarm has neither virtual IPs nor its routing mesh, so the stack uses neither.
const stack = `
version: "3.8"
services:
  db:
    image: busybox
    command: [sh, -c, 'echo started >>/data/log; cat /run/secrets/db_password /motd /data/log >/tmp/index.html; exec httpd -f -p 80 -h /tmp']
    volumes: [data:/data]
    secrets: [db_password]
    configs: [motd]
    stop_grace_period: 1s
    deploy: { endpoint_mode: dnsrr, placement: { constraints: [node.labels.disk==ssd] } }
  agent:
    image: busybox
    command: [sleep, "3600"]
    stop_grace_period: 1s
    deploy: { mode: global, endpoint_mode: dnsrr }
volumes: { data: {} }
secrets: { db_password: { external: true } }
configs: { motd: { file: ./motd } }
`

test(
  'a Swarm moves to meshd on the same machines, and back',
  { skip: swarmUnavailable() ?? false },
  async (t) => {
    assert.deepEqual(unused, [])
    const block = '198.18.44'
    await using swarm = await SwarmEngines.start(block, 3)
    await using cluster = new DaemonCluster(block, { runtime: 'docker', flags: ['--standby'] })
    const engines = swarm.engines as [SwarmEngine, SwarmEngine, SwarmEngine]
    const daemons = engines.map(({ host, socket }) =>
      cluster.add({ prefix: host.prefix, dockerSocket: socket }),
    ) as [Daemon, Daemon, Daemon]
    const [manager] = daemons
    const { dir } = cluster
    mkdirSync(join(dir, 'bin'))
    symlinkSync(join(root, 'bin/meshctl'), join(dir, 'bin/meshctl'))
    const shell = async (machine: 0 | 1 | 2, script = 'false'): Promise<string> => {
      const engine = engines[machine]
      const daemon = daemons[machine]
      const DOCKER_HOST = `unix://${engine.socket}`
      const env = {
        DOCKER_HOST,
        MESH_HOST: daemon.socketPath,
        ADDRESS: engine.address,
        PATH: `${dir}/bin:${process.env['PATH']}`,
      }
      const text = `cd ${dir}\n${script.replace('unix:///var/run/docker.sock', DOCKER_HOST)}`
      const { code, stdout, stderr } = await runProgram('sh', ['-ec', text], {
        env,
        timeoutMs: 180_000,
      })
      assert.equal(code, 0, `${script}\n${stdout}${stderr}`)
      return stdout
    }
    const page = (machine: 0 | 1 | 2): Promise<string> =>
      shell(
        machine,
        'docker exec $(docker ps -q -f name=shop_agent) timeout 5 wget -qO- http://db/',
      )
    const deployToSwarm = async (labelled: string): Promise<void> => {
      await shell(
        0,
        `for node in ${labelled}; do docker node update --label-add disk=ssd $node; done
      printf 'hunter2\\n' | docker secret create db_password -
      docker stack deploy --resolve-image never -c stack.yml shop`,
      )
    }
    const dbLog = (): Promise<string> =>
      shell(1, 'docker exec $(docker ps -q -f name=shop_db) cat /tmp/index.html')

    writeFileSync(join(dir, 'stack.yml'), stack)
    writeFileSync(join(dir, 'motd'), 'hello\n')
    await deployToSwarm('n2')
    await waitFor(
      'the Swarm runs the database',
      async () => (await dbLog()).includes('started'),
      120_000,
    )
    await shell(
      0,
      `docker node update --label-add disk=ssd n3
    docker service create -d --name tool --network host --no-resolve-image --stop-grace-period 1s --constraint node.id==$(docker node inspect -f {{.ID}} n3) busybox sleep 3600
    docker service create -d --name idle --replicas 0 -p 80 --no-resolve-image busybox`,
    )
    for (const daemon of daemons) daemon.start()
    for (const daemon of daemons)
      await waitFor(
        'meshd waits',
        async () => (await daemon.meshctl('version')).code === 0,
        120_000,
      )

    const versions = 'docker service inspect -f {{.Version.Index}} $(docker service ls -q)'
    await waitFor('the Swarm has chosen a port', async () =>
      /30000/.test(await shell(0, 'docker service ls')),
    )
    const before = await shell(0, versions)
    const saved = await shell(0, save)
    assert.match(saved, /^ {2}db_password$/m)
    assert.match(saved, /shop_db: volume shop_data has its home on n2/)
    assert.equal(await shell(0, versions), before)
    await shell(0, reveal)

    await shell(0, pause)
    const stoppedMs = performance.now()
    for (const machine of [2, 1, 0] as const) await shell(machine, leaveSwarm)
    const joinCommand = /meshctl swarm join .*/.exec(await shell(0, init))?.[0]
    await shell(1, joinCommand)

    const dryRun = await manager.meshctl('import', '--from', join(dir, 'swarm.json'), '--dry-run')
    assert.equal(dryRun.code, 1)
    assert.match(dryRun.stdout, /service shop_db: not imported: it needs secret db_password/)
    assert.match(dryRun.stdout, /service shop_agent: would be created/)
    assert.deepEqual(await lines(manager, 'service', 'ls', '-q'), [])

    t.diagnostic(await shell(0, importAll))
    await shell(2, joinCommand)
    assert.equal(
      await ok(manager, 'node', 'inspect', 'n2', 'n3', '-f', '{{.Spec.Labels.disk}}'),
      'ssd\nssd',
    )
    assert.match(await shell(0, importAll), /service shop_db: imported again, stopped/)
    assert.deepEqual(
      await lines(manager, 'service', 'ls', '--format', '{{.Name}} {{.Replicas}} {{.Ports}}'),
      [
        'idle 0/0 (stopped) *:30000->80/tcp',
        'shop_agent 0/0 (stopped) ',
        'shop_db 0/0 (stopped) ',
        'tool 0/0 (stopped) ',
      ],
    )

    await shell(0, start)
    await waitFor(
      'the database answers across the overlay',
      async () => (await page(2)) === 'hunter2\nhello\nstarted\nstarted\n',
    )
    t.diagnostic(
      `downtime, with this test's extra steps: ${Math.round((performance.now() - stoppedMs) / 1000)} s`,
    )
    await ok(manager, 'service', 'start', 'tool')
    assert.equal(await ok(manager, 'service', 'ps', 'tool', '--format', '{{.Node}}'), 'n3')
    assert.match(await shell(0, importAll), /service shop_db: exists and is started/)

    for (const machine of [2, 1, 0] as const) await shell(machine, leaveMeshd)
    const swarmJoin = /docker swarm join .*/.exec(
      await shell(0, 'docker swarm init --advertise-addr "$ADDRESS"'),
    )?.[0]
    for (const machine of [1, 2] as const) await shell(machine, swarmJoin)
    await deployToSwarm('n2')
    await waitFor(
      'the Swarm runs the database on its volume again',
      async () => (await dbLog()).endsWith('started\nstarted\nstarted\n'),
      120_000,
    )
  },
)
