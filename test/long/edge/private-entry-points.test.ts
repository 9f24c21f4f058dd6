// A real Traefik with a public and a private entry point on one port is switched to the edge and back.
// A veth pair stands for the VPN.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster, runProgram, waitUntilUp } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { packImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { acceptFlagsIn, outputOf } from '#test/support/meshctl.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'

const net = '198.18.81'
const publicAddress = `${net}.1`
const vpnAddress = '10.81.0.1'
const vpnAddress6 = 'fd00:81::1'
const meshctlPath = join(import.meta.dirname, '../../../bin/meshctl')
/** The line of `htpasswd -nbs ann secret`. */
const user = 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='

const run = (host: Pick<LanHost, 'prefix'>, line: string, env = {}) =>
  runProgram('env', [...host.prefix, ...line.split(/\s+/)], { timeoutMs: 300_000, env })

async function runAll(host: LanHost, ...lines: string[]): Promise<void> {
  for (const line of lines) await outputOf(run(host, line), line)
}

/** Returns the status of `https://SITE.test/hostname` at an address, or `000` without an answer. */
async function statusOf(
  from: Pick<LanHost, 'prefix'>,
  address: string,
  site: string,
  flags = '',
  port = 443,
): Promise<string> {
  const target = address.includes(':') ? `[${address}]` : address
  const line = `curl -sk -m 10 --noproxy * -o /dev/null -w %{http_code} --connect-to ::${target}:${port} https://${site}.test/hostname ${flags}`
  return (await run(from, line.trim())).stdout
}

async function startVpn(server: LanHost, client: LanHost): Promise<void> {
  await runAll(
    server,
    `ip link add wg0 type veth peer name wg0 netns ${client.name}`,
    `ip addr add ${vpnAddress}/24 dev wg0`,
    `ip addr add ${vpnAddress6}/64 dev wg0 nodad`,
    'ip link set wg0 up',
  )
  await runAll(
    client,
    'ip addr add 10.81.0.2/24 dev wg0',
    'ip addr add fd00:81::2/64 dev wg0 nodad',
    'ip link set wg0 up',
  )
}

async function startTraefik(engine: LanEngine, dir: string): Promise<void> {
  const docker = (line: string) => engine.docker(...line.split(/\s+/))
  const programs = [await condaProgram('traefik'), 'flock']
  const { archive, flags } = await packImage(dir, { programs })
  await engine.docker('import', ...flags, archive, 'traefik:v3.7')
  await docker('network create proxy')
  writeFileSync(join(dir, 'users'), `${user}\n`)

  const site = (name: string, entryPoint: string, more = '') =>
    docker(`run -d --name ${name} --network proxy --restart always --stop-signal KILL -l traefik.enable=true
      -l traefik.http.routers.${name}.rule=Host("${name}.test")&&Path("/hostname") -l traefik.http.routers.${name}.tls=true
      -l traefik.http.routers.${name}.entrypoints=${entryPoint} ${more}
      -l traefik.http.services.${name}.loadbalancer.server.port=80 busybox httpd -f -h /etc`)
  await site('shop', 'websecure')
  await site('wiki', 'vpn')
  await site(
    'staff',
    'vpn',
    '-l traefik.http.routers.staff.middlewares=staff -l traefik.http.middlewares.staff.basicauth.usersfile=/users',
  )
  await docker(`run -d --name traefik --network proxy -p ${publicAddress}:443:443 -p ${vpnAddress}:443:8443
    -v ${engine.socket}:/var/run/docker.sock -v ${dir}/users:/users traefik:v3.7 traefik --providers.docker.exposedbydefault=false
    --entrypoints.websecure.address=:443 --entrypoints.vpn.address=:8443`)
}

test(
  'a private site answers only through its interface, and the switch takes such a Traefik',
  { skip: enginesUnavailable(), timeout: 600_000 },
  async () => {
    await using scope = new AsyncDisposableStack()
    const dir = scope.use(mkdtempDisposableSync(join(tmpdir(), 'private-'))).path
    const lan = scope.use(new Lan('private', [[publicAddress], [`${net}.2`]]))
    const [server = assert.fail(), neighbour = assert.fail()] = lan.hosts
    const colleague = lan.addNamespace(`${server.name}-vpn`)
    const routeThroughPublic = `ip route replace ${vpnAddress} via ${publicAddress}`
    await runAll(neighbour, routeThroughPublic)
    await startVpn(server, colleague)

    const flags = ['--ip-forward=true', '--userland-proxy=true']
    const engine = new LanEngine({ name: 'n1', host: server, dir, flags })
    scope.defer(() => engine.stop())
    await engine.start()
    await startTraefik(engine, dir)
    const cluster = scope.use(
      new DaemonCluster(net, { runtime: 'docker', flags: ['--publish-addr=0.0.0.0'] }),
    )
    const daemon = await cluster.startNode('manager', {
      prefix: server.prefix,
      dockerSocket: engine.socket,
    })
    const tryMeshctl = (line: string) =>
      run(engine, `${meshctlPath} -H unix://${daemon.socketPath} ${line}`, {
        DOCKER_HOST: `unix://${engine.socket}`,
      })
    const meshctl = (line: string) => outputOf(tryMeshctl(line), line)

    const assertServed = () =>
      eventually(async () => {
        assert.equal(await statusOf(neighbour, publicAddress, 'shop'), '200')
        assert.equal(await statusOf(colleague, vpnAddress, 'wiki'), '200')
        assert.equal(await statusOf(colleague, vpnAddress, 'staff'), '401')
        assert.equal(await statusOf(colleague, vpnAddress, 'staff', '-u ann:secret'), '200')
      })
    const assertHidden = async (site: string) => {
      assert.equal(await statusOf(neighbour, publicAddress, site), '404')
      for (const version of ['--http1.1', '--http2']) {
        const flags = `${version} -H Host:${site}.test`
        assert.equal(await statusOf(neighbour, publicAddress, 'shop', flags), '404')
      }
      assert.equal(await statusOf(neighbour, vpnAddress, site), '000')
    }

    // The switch.
    await assertServed()
    assert.match(await meshctl('edge import traefik --switch --yes'), /3 of 3 sites answered/)
    await assertServed()
    await assertHidden('wiki')

    // A container reaches both entry points at Traefik's name, and the node's addresses too.
    const pid = await engine.docker('inspect', '--format', '{{.State.Pid}}', 'shop')
    const container = { prefix: ['nsenter', '-n', '-t', pid] }
    const alias = await engine.docker('exec', 'shop', 'nslookup', '-type=a', 'traefik.')
    const [, aliasAddress = ''] = /Name:.*\nAddress: (\S+)/.exec(alias) ?? []
    assert.equal(await statusOf(container, aliasAddress, 'shop'), '200')
    assert.equal(await statusOf(container, aliasAddress, 'wiki'), '404')
    assert.equal(await statusOf(container, aliasAddress, 'wiki', '', 8443), '200')
    assert.equal(await statusOf(container, vpnAddress, 'wiki'), '200')

    // The way back.
    assert.match(await meshctl('edge import --back --yes'), /3 of 3 sites answered/)
    await assertServed()
    await meshctl('edge import traefik --switch --yes')

    // An interface beside an entry point on all addresses, and a site of `mesh.route`.
    const widen = 'edge update --entrypoint-add websecure=443,vpn=wg0:443'
    await meshctl([widen, ...acceptFlagsIn((await tryMeshctl(widen)).stderr)].join(' '))
    const created = await meshctl(
      `service create --name docs --route docs.test:80 --label mesh.route.entrypoints=vpn --no-resolve-image --stop-signal KILL busybox httpd -f -h /etc`,
    )
    assert.match(created, /https:\/\/docs\.test/)
    const assertPrivate = async () => {
      await assertServed()
      await eventually(async () => {
        assert.equal(await statusOf(colleague, vpnAddress, 'docs'), '200')
        assert.equal(await statusOf(colleague, vpnAddress6, 'docs'), '200')
      })
      await assertHidden('docs')
      await assertHidden('wiki')
    }
    await assertPrivate()
    assert.equal(await statusOf(server, vpnAddress, 'docs'), '200')
    assert.match(await meshctl('access'), /docs\.test.*private clients on wg0/)
    assert.equal(await statusOf(colleague, vpnAddress, 'shop'), '200')
    assert.match(
      await meshctl('route explain https://docs.test --client 10.81.0.2'),
      /vpn, port 443 .*only on wg0/,
    )
    const lift = await tryMeshctl('service update --label-rm mesh.route.entrypoints docs')
    assert.equal(lift.code, 4, lift.stderr)

    // The neighbour's IPv6 packets, and a TLS session from the VPN.
    await runAll(server, 'ip addr add fd00:82::1/64 dev eth0 nodad')
    await runAll(
      neighbour,
      'ip addr add fd00:82::2/64 dev eth0 nodad',
      `ip route add ${vpnAddress6} via fd00:82::1`,
    )
    assert.equal(await statusOf(neighbour, 'fd00:82::1', 'shop'), '200')
    assert.equal(await statusOf(neighbour, vpnAddress6, 'docs'), '000')
    const request = join(dir, 'request.sh')
    writeFileSync(
      request,
      `printf 'GET /hostname HTTP/1.0\\r\\nHost: docs.test\\r\\n\\r\\n' | openssl s_client -ign_eof -servername docs.test "$@"`,
    )
    const handshake = async (from: LanHost, address: string, flag: string) =>
      (await run(from, `sh ${request} -connect ${address}:443 ${flag} ${dir}/session`)).stdout
    assert.match(await handshake(colleague, vpnAddress, '-sess_out'), / 200 OK/)
    assert.match(await handshake(neighbour, publicAddress, '-sess_in'), /Reused[^]* 404 Not Found/)

    // The interface is down, and then gone.
    await runAll(server, 'ip link set wg0 down')
    await assertHidden('docs')
    await runAll(server, 'ip link del wg0')
    await assertHidden('docs')
    await eventually(async () => {
      assert.match((await tryMeshctl('doctor')).stdout, /no node has wg0/)
    })

    // A reboot without the VPN, which comes later.
    await daemon.killNode()
    await engine.kill()
    await engine.killOtherProcesses()
    await engine.stop()
    rmSync(join(dir, 'exec'), { recursive: true, force: true })
    lan.resetHost(1, publicAddress)
    lan.setPlugged(1, true)
    await engine.createNamespaces()
    await engine.restart()
    daemon.start()
    await waitUntilUp(daemon)
    await eventually(async () => {
      assert.equal(await statusOf(neighbour, publicAddress, 'shop'), '200')
    })
    await assertHidden('docs')
    await startVpn(server, colleague)
    await assertPrivate()

    // On a port of its own, nothing listens without the interface.
    await meshctl('edge update --entrypoint-add vpn=wg0:8443')
    const listening = async () => (await run(server, 'ss -Hltn sport = 8443')).stdout
    await eventually(async () => assert.match(await listening(), /10\.81\.0\.1:8443/))
    assert.doesNotMatch(await listening(), /(?:\*|0\.0\.0\.0|\[::]):8443/)
    await runAll(server, 'ip link del wg0')
    await eventually(async () => assert.doesNotMatch(await listening(), /10\.81|fd00|\*:8443/))
  },
)
