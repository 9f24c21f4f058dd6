// The smallest move. The shared clusters cannot have it, because Swarm refuses their `--live-restore`.
// test/long/guides/migration.test.ts has three machines and PostgreSQL.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { test } from 'node:test'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster, runProgram, sleep } from '#test/support/daemon.ts'
import { SwarmEngines, swarmUnavailable } from '#test/support/docker/swarm-engines.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { visit, visitDuring } from '#test/support/load/site-clients.ts'
import { succeeded } from '#test/support/meshctl.ts'

const site = { address: '198.18.45.1', host: 'shop.test', body: 'shop' }
/** Only Traefik's dynamic file routes it. */
const fileSite = { ...site, host: 'help.test', body: 'help' }
const dynamicFile = `
http:
  routers: { help: { rule: 'Host(\`${fileSite.host}\`)', service: help } }
  services: { help: { loadBalancer: { servers: [{ url: 'http://shop_help' }] } } }
`
const client = '198.18.45.2'
/** Traefik's program needs the machine's dynamic loader. */
const libraries = ['/lib', '/lib64'].filter(existsSync).map((path) => `'${path}:${path}:ro'`)
/** With these limits, the import waits less long for Traefik's connections. */
const entryPoints = Object.entries({ web: 80, websecure: 443 }).flatMap(([name, port]) =>
  [
    `address=:${port}`,
    'transport.keepAliveMaxTime=500ms',
    'transport.respondingTimeouts.idleTimeout=2s',
  ].map((option) => `--entrypoints.${name}.${option}`),
)

// Without IPVS, a Swarm has neither virtual IPs nor its routing mesh, so the stacks use neither.
const proxyStack = (traefik: string, socket: string): string => `
version: "3.8"
services:
  traefik:
    image: busybox
    entrypoint: [/traefik]
    command: ${entryPoints.join(' ')} --entrypoints.websecure.http.tls=true
      --providers.swarm.exposedbydefault=false --providers.swarm.refreshSeconds=500ms
      --providers.providersThrottleDuration=100ms --providers.file.filename=/dynamic.yml
    configs: [{ source: dynamic, target: /dynamic.yml }]
    ports: [{ target: 80, published: 80, mode: host }, { target: 443, published: 443, mode: host }]
    volumes: ['${traefik}:/traefik:ro', '${socket}:/var/run/docker.sock', ${libraries.join()}]
    deploy: { endpoint_mode: dnsrr }
configs: { dynamic: { file: dynamic.yml } }
`

/** Only the client's own address passes the guard. The log would show a second writer. */
const shopStack = `
version: "3.8"
services:
  web:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, 'echo shop >/tmp/index.html && exec httpd -f -p 80 -h /tmp']
    deploy:
      endpoint_mode: dnsrr
      labels:
        - traefik.enable=true
        - traefik.http.routers.shop.rule=Host(\`${site.host}\`)
        - traefik.http.routers.shop.middlewares=office
        - traefik.http.middlewares.office.ipallowlist.sourcerange=${client}
        - traefik.http.services.shop.loadbalancer.server.port=80
  help:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, 'echo help >/tmp/index.html && exec httpd -f -p 80 -h /tmp']
    deploy: { endpoint_mode: dnsrr }
  db:
    image: busybox
    command: [sh, -c, 'trap "sleep 0.5; echo stop >>/data/log; exit" TERM; echo start >>/data/log; sleep 999 & wait']
    volumes: [data:/data]
    deploy: { endpoint_mode: dnsrr }
volumes: { data: {} }
networks: { default: { external: true, name: proxy_default } }
`

/** Longer than the 2.1 s that the import expects this Traefik to need for a new task. */
const traefikLagMs = 3500

/** Relays a socket to the engine. It can hold the requests back, as an overloaded engine does. */
function relayEngine(path: string, engineSocket: string) {
  let released: Promise<unknown> = Promise.resolve()
  async function* hold(chunks: AsyncIterable<Buffer>) {
    for await (const chunk of chunks) yield await released.then(() => chunk)
  }
  const server = createServer((caller) => {
    pipeline(caller, hold, connect(engineSocket), caller).catch(() => null)
  }).listen(path)

  return {
    path,
    holdUntil: (event: Promise<unknown>) => void (released = event),
    [Symbol.dispose]: () => void server.close(),
  }
}

test(
  'a stack moves in from a live Swarm and back, without a failed request or a second writer',
  { skip: swarmUnavailable() ?? false },
  async (t) => {
    await using swarm = await SwarmEngines.start('198.18.44', 1)
    await using cluster = new DaemonCluster('198.18.44', { runtime: 'docker' })
    const engine = swarm.engines[0] ?? assert.fail()
    const { socket, host } = engine
    const cable = `ip link add client type veth peer name public netns ${host.name}
      ip address add ${client}/24 dev client && ip link set client up
      ip -n ${host.name} address add ${site.address}/24 dev public && ip -n ${host.name} link set public up
      ip netns exec ${host.name} sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'`
    execFileSync('sh', ['-ec', cable])
    writeFileSync(join(cluster.dir, 'dynamic.yml'), dynamicFile)
    using relay = relayEngine(join(cluster.dir, 'relay.sock'), socket)
    const stacks = { proxy: proxyStack(await condaProgram('traefik'), relay.path), shop: shopStack }
    for (const [name, content] of Object.entries(stacks)) {
      const file = join(cluster.dir, `${name}.yml`)
      writeFileSync(file, content)
      await engine.docker('stack', 'deploy', '--resolve-image=never', '-c', file, name)
    }
    const daemon = await cluster.startNode('manager', { prefix: host.prefix, dockerSocket: socket })
    const options = { env: { DOCKER_HOST: `unix://${socket}` }, speedup: 1 }
    const run = (line: string, onOutput = (_text: string) => {}) =>
      succeeded(meshctl(daemon.socketPath, line.split(' '), { ...options, onOutput }))
    const isServed = async () => (await visit(site.address, `https://${site.host}`)) === site.body
    const askTraefik = async (): Promise<string> => {
      const curl = ['curl', '--noproxy', '*', '-H', `Host: ${site.host}`, `${site.address}:18080`]
      return (await runProgram('ip', ['netns', 'exec', host.name, ...curl])).stdout
    }
    const replicas = () =>
      engine.docker('service', 'ls', '-f', 'name=shop', '--format={{.Replicas}}')
    const waitForStack = () =>
      waitFor('the Swarm runs the stack', async () => (await replicas()) === '1/1\n1/1\n1/1')
    const log = (): string => readFileSync(join(engine.volumeDir('shop_data'), '_data/log'), 'utf8')
    await waitFor('Traefik serves the site', isServed)
    await waitForStack()
    await run('edge import proxy_traefik')

    const { promise: isBehind, resolve } = Promise.withResolvers<void>()
    const moveIn = run(
      'swarm import shop --yes',
      (text) => text.includes('runs behind') && resolve(),
    )
    await Promise.race([isBehind, moveIn])
    await waitFor('the ports have changed hands', isServed)
    const moveInAndBack = async (): Promise<void> => {
      await moveIn
      await waitFor(
        'the Swarm runs nothing of the stack',
        async () => (await replicas()) === '0/0\n0/0\n0/0',
      )
      await assert.rejects(
        engine.docker(
          'stack',
          'deploy',
          '--resolve-image=never',
          '-c',
          join(cluster.dir, 'shop.yml'),
          'shop',
        ),
        /name conflicts/,
      )
      assert.equal(log(), 'start\nstop\nstart\n')
      for (const port of [18_080, 18_443]) {
        const outsider = connect(port, site.address).unref()
        await assert.rejects(once(outsider, 'connect'), /ECONNREFUSED/)
      }

      await waitFor('Traefik has dropped the route', async () =>
        (await askTraefik()).startsWith('404'),
      )
      relay.holdUntil(waitForStack().then(() => sleep(traefikLagMs)))
      await run('swarm import shop --back --yes')
    }
    const move = moveInAndBack()
    const visits = await Promise.all([site, fileSite].map((it) => visitDuring(it, move)))
    for (const { count, failures } of visits) {
      t.diagnostic(`${count} requests`)
      assert.deepEqual(failures, [])
    }
    assert.equal(log(), 'start\nstop\nstart\nstop\nstart\n')
    assert.equal(await replicas(), '1/1\n1/1\n1/1')
    assert.equal((await daemon.meshctl('service', 'ls', '-q')).stdout, '')

    await run('swarm import --yes proxy --back')
    await waitFor('Traefik has its ports again', isServed)
    const { stdout } = await daemon.meshctl('edge', 'inspect')
    assert.doesNotMatch(stdout, /18080/)
  },
)
