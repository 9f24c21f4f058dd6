// `edge import --switch` on a booted machine with ufw, a real Compose and a real Traefik. A tunnel dials
// Traefik by its names, and two servers trust only Traefik's address. Each test starts from the state
// that the one before it left.

import assert from 'node:assert/strict'
import { cpSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { condaProgram } from '#test/support/conda-program.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import {
  failuresDuring,
  findingsOn,
  formCluster,
  installMeshd,
} from '#test/support/hosts/host-cluster.ts'

const proxyAddress = '172.30.0.200'
const maxOutageMs = 2000
const periodMs = 50

const traefikService = `
  traefik:
    image: traefik:v3.7
    container_name: traefik
    restart: always
    command:
      - --providers.docker.exposedbydefault=false
      - --entrypoints.web.address=:80
      - --entrypoints.websecure.address=:443
      - --entrypoints.private.address=:9000
    ports: ['8080:80', '443:443']
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']
    networks:
      default: { ipv4_address: ${proxyAddress}, aliases: [sso.test] }`

const composeFile = (proxy: string): string => `
x-server: &server
  image: site
  restart: always
  stop_signal: SIGKILL
  expose: [80]
  command: httpd -f -p 0.0.0.0:80 -h /www
networks:
  default:
    name: proxy
    ipam: { config: [{ subnet: 172.30.0.0/24 }] }
services:${proxy}
  tunnel: { <<: *server, container_name: tunnel }
  login:
    <<: *server
    labels:
      traefik.enable: 'true'
      traefik.http.routers.sso.rule: Host(\`sso.test\`) || Host(\`198.18.61.1\`)
      traefik.http.middlewares.login.forwardauth.address: http://login/cgi-bin/verify
  strict:
    <<: *server
    command: httpd -f -p 0.0.0.0:80 -h /www -c /only-proxy.conf
    labels:
      traefik.enable: 'true'
      traefik.http.routers.strict.rule: Host(\`strict.test\`)
  app:
    <<: *server
    labels:
      traefik.enable: 'true'
      traefik.http.routers.app.rule: Host(\`app.test\`)
      traefik.http.routers.app.middlewares: login
      traefik.http.routers.admin.rule: Host(\`admin.test\`)
      traefik.http.routers.admin.entrypoints: private
      traefik.http.routers.admin.middlewares: login
`

const siteFiles = {
  '/only-proxy.conf': `A:${proxyAddress}\nD:*\n`,
  '/www/index.html': 'welcome',
  '/www/cgi-bin/peer': `#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n%s' "$REMOTE_ADDR"`,
  '/www/cgi-bin/verify': `#!/bin/sh
    [ "$REMOTE_ADDR $HTTP_COOKIE" = '${proxyAddress} user=ann' ] && status='200 OK'
    printf 'HTTP/1.0 %s\\r\\nContent-Length: 0\\r\\n\\r\\n' "\${status:-401 Unauthorized}"`,
}

describe(
  "the edge takes the place of Compose's Traefik",
  { skip: hostsUnavailable() ?? false },
  () => {
    let lan: DebianLan
    let host: DebianHost
    const compose = (line: string) => host.run(`./docker-compose --project-directory site ${line}`)
    const writeProject = (proxy: string) =>
      writeFileSync(join(lan.share, 'site/compose.yml'), composeFile(proxy))
    const traefikState = () =>
      host.run(
        `docker inspect --format '{{.State.Status}} {{.HostConfig.RestartPolicy.Name}}' traefik`,
      )

    async function fromTunnel(origin: string, ...fields: string[]): Promise<string> {
      const flags = fields.map((field) => `--header '${field}'`).join(' ')
      const { stdout, stderr } = await host.attempt(
        `docker exec tunnel timeout 3 wget -qO- ${flags} http://${origin}/cgi-bin/peer`,
      )
      return stdout + stderr
    }

    const fromOutside = (port: number): Promise<Response> =>
      fetch(`http://${host.address}:${port}/cgi-bin/peer`, { signal: AbortSignal.timeout(3000) })

    /** Waits until every client gets what it got from Traefik. */
    const assertSitesWork = () =>
      eventually(
        async () => {
          const cookie = 'Cookie: user=ann'
          assert.equal(await (await fromOutside(8080)).text(), proxyAddress)
          assert.equal(await fromTunnel('sso.test'), proxyAddress)
          assert.equal(await fromTunnel(proxyAddress, 'Host: strict.test'), proxyAddress)
          assert.equal(await fromTunnel('traefik', 'Host: app.test', cookie), proxyAddress)
          assert.equal(await fromTunnel('traefik:9000', 'Host: admin.test', cookie), proxyAddress)
          assert.match(await fromTunnel('traefik', 'Host: app.test'), / 401 /)
          assert.match(await fromTunnel('traefik', 'Host: admin.test', cookie), / 404 /)
          assert.match(await fromTunnel('traefik:2377'), /refused/)
          await assert.rejects(fromOutside(9000))
        },
        45_000,
        500,
      )

    /** Runs a command, and returns the time from the first to the last request that failed meanwhile. */
    async function outageMsOf(command: string): Promise<number> {
      const load = {
        urls: [`http://${host.address}:8080/`],
        periodMs,
        keepAliveClients: 0,
        timeoutMs: maxOutageMs,
      }
      const failures = await failuresDuring(load, async () =>
        console.log(await host.run(`${command} 2>&1`)),
      )
      const numbers = failures.map(({ number }) => number)
      const outageMs =
        numbers.length === 0 ? 0 : (Math.max(...numbers) - Math.min(...numbers) + 1) * periodMs
      console.log(`the port was closed for ${outageMs} ms`)
      return outageMs
    }

    before(async () => {
      lan = new DebianLan()
      await lan.boot(['trixie'])
      host = lan.hosts[0] as DebianHost
      const traefik = {
        // `flock` brings the dynamic loader.
        programs: [await condaProgram('traefik'), 'flock'],
        changes: ['ENTRYPOINT ["traefik"]'],
      }
      await installMeshd(lan, { 'traefik:v3.7': traefik, site: { files: siteFiles } })
      cpSync(await condaProgram('docker-compose'), join(lan.share, 'docker-compose'), {
        dereference: true,
      })

      // The firewall admits port 9000, so only the edge keeps that entry point closed.
      await host.run(
        'apt install --yes ufw; ufw allow from 198.18.61.0/24 to any port 9000; ufw --force enable',
      )
      mkdirSync(join(lan.share, 'site'))
      writeProject(traefikService)
      await compose('up --detach')
      await formCluster(lan)
      await assertSitesWork()
    })
    after(() => lan[Symbol.asyncDispose]())

    test('Traefik keeps running while ufw would close its ports', async () => {
      const { code, stdout, stderr } = await host.attempt(
        'meshctl edge import traefik --switch --yes',
      )
      assert.notEqual(code, 0, stdout + stderr)
      const dryRun = await host.attempt('meshctl edge import traefik --switch --dry-run')
      assert.match(dryRun.stdout, /sso.test:9000 .* for anyone through network proxy/)
      assert.match(stdout + stderr, /ufw allow .*8080/)
      assert.equal(await traefikState(), 'running always')
    })

    test('the switch closes the ports for at most 2 s', async () => {
      await host.run('ufw allow 8080/tcp; ufw allow 443/tcp')
      const outageMs = await outageMsOf('meshctl edge import traefik --switch --yes')
      assert.equal(await traefikState(), 'exited no')
      await assertSitesWork()
      assert.ok(outageMs <= maxOutageMs, `${outageMs} ms`)
    })

    test('a reboot brings back the edge, and not Traefik', async () => {
      await host.shutDown()
      await host.boot()
      await assertSitesWork()
      assert.equal(await traefikState(), 'exited no')
    })

    test('the sites return after a restart of Docker, of meshd and of ufw', async () => {
      for (const command of ['systemctl restart docker', 'systemctl restart meshd', 'ufw reload']) {
        await host.run(command)
        await assertSitesWork()
      }
    })

    test('the sites return after `compose down` and `up` of the project that owns the network', async () => {
      writeProject(`${traefikService}\n    profiles: [retired]`)
      await compose('down')
      await compose('up --detach')
      await assertSitesWork()
      assert.doesNotMatch(JSON.stringify(await findingsOn(host)), /alias/)
    })

    test('--back gives Traefik its place again, and leaves nothing behind', async () => {
      writeProject(traefikService)
      await outageMsOf('meshctl edge import --back --yes')
      assert.equal(await traefikState(), 'running always')
      await assertSitesWork()
      const state = await host.run(
        'docker ps --all; ip address; iptables -S INPUT; nft list tables',
      )
      assert.doesNotMatch(state, /meshd-edge|mesh_alias|deprecated/)
    })

    test('a removal of the package frees the address for Traefik', async () => {
      await host.run('meshctl edge import traefik --switch --yes')
      await host.run('apt remove --yes meshd; docker start traefik')
      await assertSitesWork()
      assert.doesNotMatch(await host.run('ip address; iptables -S INPUT'), /meshd-edge|deprecated/)
    })
  },
)
