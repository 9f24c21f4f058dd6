// Upgrades the previous release's package to this tree's on three managers and a worker, and goes back, with the steps of
// docs/operate/upgrading.md. Each test starts from the state that the previous test left.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productVersion } from '#platform/runtime/paths.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import {
  failuresDuring,
  findingsOn,
  formCluster,
  importImages,
  runOnAll,
} from '#test/support/hosts/host-cluster.ts'
import { get } from '#test/support/http.ts'
import { architecture, buildPackages } from '#test/support/package/documents.ts'
import { buildPreviousPackage, previousVersion } from '#test/support/package/previous-release.ts'
import { readSourceFile } from '#tools/packaging/release.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'

/** `/` has the page of `store` and the secret, and `/version` the version. */
const server = (version: number): string => `
    image: busybox
    stop_signal: SIGKILL
    secrets: [password]
    command:
      - sh
      - -c
      - >-
        mkdir -p /www/cgi-bin; echo ${version} >/www/version;
        printf '#!/bin/sh -e\\npage=$$(wget -q -O - http://store/)\\nprintf "\\r\\n"; echo $$page $$(cat /run/secrets/password)' >/www/cgi-bin/index.cgi;
        chmod +x /www/cgi-bin/index.cgi; exec httpd -f -h /www`

const stackFile = (version: number): string => `
services:
  store:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, '[ -s /data/index.html ] || echo first >/data/index.html; exec httpd -f -h /data']
    # httpd has a backlog of 9. With SYN cookies, its kernel resets some calls of a burst; without, they wait.
    sysctls: { net.ipv4.tcp_syncookies: 0 }
    volumes: [data:/data]
    deploy:
      placement: { constraints: [node.hostname==h4] }
      labels: { mesh.backup.keep: last=10 }
  echo:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, 'date >/scratch/started; exec nc -ll -p 7 -e cat']
    volumes: [scratch:/scratch]
    ports: ['8007:7']
    deploy:
      placement: { constraints: [node.hostname==h2] }
      labels: { mesh.backup: none }
  web:${server(version)}
    ports: ['8080:80', '8081:80']
    deploy:
      replicas: 2
      labels:
        mesh.canary: 50%
        mesh.route: app.example.com:80
        mesh.route.escaped-separators: allow
        mesh.route.share-with: guest
        mesh.ingress.8081.protocol: http
        mesh.ingress.8081.header-timeout: 10s
        mesh.ingress.8081.max-header-size: 16k
        mesh.ingress.8081.idle-timeout: none
        mesh.ingress.8081.response-timeout: none
        mesh.ingress.8081.upload-timeout: 5m
        traefik.enable: 'true'
        traefik.http.services.web.loadbalancer.server.port: '80'
        traefik.http.routers.plain.rule: PathPrefix(\`/\`)
        traefik.http.routers.plain.entrypoints: web
        traefik.http.routers.secure.rule: PathPrefix(\`/version\`)
        traefik.http.routers.secure.tls: 'true'
        traefik.http.routers.admin.rule: Host(\`app.example.com\`) && PathPrefix(\`/admin\`)
        traefik.http.routers.admin.tls: 'true'
        traefik.http.routers.admin.middlewares: office
        traefik.http.middlewares.office.ipallowlist.sourcerange: 192.0.2.1
  api:${server(version)}
    ports: ['8082:80']
    deploy:
      labels: { mesh.canary: 50%, mesh.ingress.8082.protocol: http }
volumes: { data: {}, scratch: {} }
secrets:
  password: { file: ./password }
`

const floatingAddress = '198.18.61.50'

const settingsScript = `
  meshctl cluster update --allow-privileged --volume-move-limit 3g
  meshctl edge update --limit max-body-size=1k --limit header-timeout=45s --limit idle-timeout=none --access-log none
  meshctl edge enable`

const nodeSettings = 'max-raft-bytes: 33554432\nimage-keep: unlimited'

const createService = (name: string, flags: string): string => `
  meshctl service create --quiet --name ${name} --constraint node.labels.spare==true ${flags} \
    --no-resolve-image --stop-signal SIGKILL busybox httpd -f -h /tmp`

const nodeOf = (name: string): string =>
  `meshctl service ps --filter desired-state=running --format '{{.Node}}' ${name}`

/** Returns the command of the page's steps that begins with `start`. */
function documented(start: string, version = productVersion): string {
  const sections = readSourceFile('docs/operate/upgrading.md').split(/^## /m)
  const steps = sections.find((section) => section.startsWith('Upgrade a cluster\n')) ?? ''
  const command = new RegExp(`${start}[^\`\n]*`).exec(steps)?.[0] ?? assert.fail(start)
  return command.replace('VERSION', version).replace('amd64', architecture)
}

async function assertEchoes(socket: Socket): Promise<void> {
  socket.write('ping\n')
  const [reply] = await once(socket, 'data', { signal: AbortSignal.timeout(30_000) })
  assert.equal(String(reply), 'ping\n')
}

describe(
  'a cluster that was installed from the package',
  { skip: hostsUnavailable('openssl') ?? false },
  () => {
    let lan: DebianLan
    let oldBackup = ''
    let oldLimits: Record<string, unknown> = {}
    const h = (number: number): DebianHost => lan.hosts[number - 1] as DebianHost
    const addresses = (): string[] => [...lan.hosts.map(({ address }) => address), floatingAddress]
    const urlsOf = (...patterns: string[]): string[] =>
      patterns.flatMap((url) => addresses().map((address) => url.replace('HOST', address)))
    const deploy = 'meshctl stack deploy --resolve-image never -c stack.yaml'
    const lastBackup = 'meshctl backup ls --quiet s_data | sed -n 1p'
    const containers = () => runOnAll(lan, 'docker ps --quiet | sort')
    const inspect = (format: string, name: string): Promise<string> =>
      h(1).run(`meshctl service inspect -f '${format}' ${name}`)

    /** The first URL of each address also gets a client that keeps its connection. */
    async function underLoad(action: () => Promise<void>): Promise<void> {
      const urls = urlsOf(
        'http://HOST/version',
        'https://HOST/version',
        ...[80, 8080, 8081, 8082].map((port) => `http://HOST:${port}/`),
      )
      const load = { urls, periodMs: 50, keepAliveClients: addresses().length }
      const failed = await failuresDuring(load, action)
      if (failed.length > 0) {
        // The containers log why a request to `store` has failed.
        const log = `journalctl --unit meshd --output short-precise --lines 200
        docker ps --quiet | xargs -rn1 docker logs --timestamps --tail 20 2>&1`
        console.log((await runOnAll(lan, log)).join('\n'))
      }
      assert.deepEqual(failed, [])
    }

    /** Waits until each node serves exactly `expected` at a URL. */
    async function assertServes(url: string, ...expected: string[]): Promise<void> {
      for (const target of urlsOf(url)) {
        await eventually(async () => {
          const bodies = new Set<string>()
          for (let count = 0; count < 12; count++) bodies.add((await get(target)).body.trim())
          assert.deepEqual([...bodies].toSorted(), expected, target)
        })
      }
    }

    async function assertCanariesRun(): Promise<void> {
      await assertServes('http://HOST/version', '1', '2')
      await assertServes('http://HOST:8082/version', '1', '2')
      for (const name of ['s_web', 's_api']) {
        const state = await inspect('{{.UpdateStatus.State}} {{.Traffic.Canary.Percent}}', name)
        assert.equal(state, 'updating 50')
      }
    }

    /** Each request has another status without the label or the setting that its comment names. */
    async function assertLabelsApply(): Promise<void> {
      const site = 'https://app.example.com'
      const large = '$(printf %020000d 0)'
      const script = `
      request() {
        expected=$1; shift
        status=$(curl -sS -m 20 -o /dev/null -w '%{http_code}' --cacert site.pem --resolve app.example.com:443:$address "$@")
        [ "$status" = "$expected" ] || { echo "$1: $status instead of $expected"; exit 1; }
      }
      request 403 ${site}/admin # the allow list
      request 404 ${site}/admin/guest # mesh.route.share-with
      request 404 ${site}/a%2Fb # mesh.route.escaped-separators
      request 413 ${site}/ --data ${large} # the edge's max-body-size
      request 431 $address:8081/version -H "X-Large: ${large}" # the port's max-header-size`
      await Promise.all(lan.hosts.map((host) => host.poll(`address=${host.address}; ${script}`)))
    }

    /** Returns the options of each port and upstream from the nodes' route tables, and the settings of the nodes and the cluster. */
    async function readLimits(): Promise<Record<string, unknown>> {
      await h(1).run(`
      rm -rf bundle; mkdir bundle
      meshctl doctor --bundle bundle.tar.gz
      tar -xf bundle.tar.gz -C bundle --strip-components 1`)
      const readJson = async (script: string) => JSON.parse(await h(1).run(script))
      const limits: Record<string, unknown> = {
        cluster: await readJson(
          "docker -H unix:///run/meshd.sock info -f '{{json .Swarm.Cluster.Spec}}'",
        ),
      }
      for (const { name } of lan.hosts) {
        const table: RouteTable = await readJson(`cat bundle/nodes/${name}-*/routes.json`)
        for (const { port, options } of table.listeners) limits[`${name}:${port}`] = options
        for (const { serviceName, options } of table.edgeUpstreams ?? []) {
          limits[`${name} ${serviceName}`] = options
        }
        const settings = await readJson(`cat bundle/nodes/${name}-*/settings.json`)
        const { maxRaftBytes, imageKeep } = settings
        limits[name] = { maxRaftBytes, imageKeep }
      }
      return limits
    }

    async function assertLimitsAreKept(): Promise<void> {
      assert.partialDeepStrictEqual(await readLimits(), oldLimits)
      await assertLabelsApply()
    }

    async function install(host: DebianHost, version: string): Promise<void> {
      const countHandovers = "journalctl --unit meshd | grep -c 'new ingress has taken over'"
      const handovers = await host.run(`${countHandovers} || true`)
      const start = version === previousVersion ? 'apt install --allow-downgrades' : 'apt install'
      await host.run(`${documented(start, version)} --yes </dev/null`)
      const printVersion = documented('meshctl node inspect').replace('NODE', host.name)
      await h(1).poll(`
      [ "$(${printVersion})" = ${version} ]
      [ "$(meshctl node ls | grep -c ' Ready ')" = 4 ]
      [ "$(meshctl node ls | grep -cE 'Reachable|Leader')" = 3 ]`)
      await host.poll(`[ "$(${countHandovers})" -gt ${handovers} ]`)
    }

    /** Installs `version` on one host after another. No request may fail, no connection close and no task change. */
    async function installInTurn(hosts: readonly DebianHost[], version: string): Promise<void> {
      const running = await containers()
      const held = addresses().map((address) => connect(8007, address).on('error', () => {}))
      try {
        await Promise.all(held.map(assertEchoes))
        await underLoad(async () => {
          for (const host of hosts) {
            await install(host, version)
            await assertCanariesRun()
            await assertLabelsApply()
          }
          await h(1).run('meshctl backup run s_data')
        })
        await Promise.all(held.map(assertEchoes))
      } finally {
        for (const socket of held) socket.destroy()
      }
      assert.deepEqual(await containers(), running)
    }

    before(async () => {
      lan = new DebianLan()
      await lan.boot(['bookworm', 'trixie', 'bookworm', 'trixie'])
      await buildPackages(lan.share, '--no-compress')
      await buildPreviousPackage(lan.share)
      await runOnAll(
        lan,
        `apt install --yes ./meshd_${previousVersion}_${architecture}.deb restic rclone rsync
      echo '${nodeSettings}' >>/etc/meshd/config.yaml
      systemctl restart meshd`,
      )
      await importImages(lan, { busybox: {} })
      await formCluster(lan, 3)
      const certificate = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -keyout site.key -out site.pem -subj /CN=app -addext subjectAltName=DNS:app.example.com`
      execFileSync('openssl', certificate.split(' '), { cwd: lan.share, stdio: 'pipe' })
      writeFileSync(join(lan.share, 'password'), 'hunter2')
    })
    after(() => lan[Symbol.asyncDispose]())

    test('runs a stack with a volume, a backup, the edge, a floating address and two canaries', async () => {
      assert.equal(await h(1).run('meshctl version --format {{.Server.Version}}'), previousVersion)
      writeFileSync(join(lan.share, 'stack.yaml'), stackFile(1))
      await h(1).run(`${settingsScript}
      meshctl address add ${floatingAddress}
      meshctl cert add --default site.pem site.key
      meshctl node update --label-add spare=true h4
      ${deploy} s
      ${createService('guest', '--route app.example.com/admin/guest:80')}
      ${createService('single', '--label mesh.reschedule=none')}
      meshctl backup target add spare node:h3
      meshctl backup run s_data`)
      oldBackup = await h(1).run(lastBackup)
      await h(4).run('echo later >/var/lib/docker/volumes/s_data/_data/index.html')
      writeFileSync(join(lan.share, 'stack.yaml'), stackFile(2))
      await h(1).run(`${deploy} --detach s`)
      await assertCanariesRun()
      await assertServes('http://HOST:8080/', 'later hunter2')
      await assertLabelsApply()
      oldLimits = await readLimits()
      assert.partialDeepStrictEqual(oldLimits, {
        h4: { maxRaftBytes: 33_554_432 },
        'h4:443': { headTimeoutMs: 45_000 },
        'h4:8081': { headTimeoutMs: 10_000, uploadTimeoutMs: 300_000 },
      })
    })

    test('is upgraded node by node without a failed request, a closed connection or a new task', async () => {
      await h(1).run(documented('meshctl cluster snapshot save'))
      await installInTurn(lan.hosts, productVersion)
    })

    test('comes back in the same way, and reads the backup of the later version', async () => {
      const newBackup = await h(1).run(lastBackup)
      assert.notEqual(newBackup, oldBackup)
      await installInTurn(lan.hosts.toReversed(), previousVersion)
      await assertLimitsAreKept()
      await h(4).run('echo damaged >/var/lib/docker/volumes/s_data/_data/index.html')
      await h(1).run(`meshctl volume restore --yes --at ${newBackup} s_data`)
      await assertServes('http://HOST:8080/', 'later hunter2')
    })

    test('is upgraded again while another program takes all CPU time that it can get', async () => {
      await runOnAll(lan, 'systemd-run --unit busy sha256sum /dev/zero')
      try {
        await installInTurn(lan.hosts, productVersion)
      } finally {
        await runOnAll(lan, 'systemctl stop busy')
      }
    })

    test('keeps every limit and the effect of every label and setting', async () => {
      await assertLimitsAreKept()
      for (const text of await runOnAll(lan, 'cat /etc/meshd/config.yaml')) {
        assert.ok(text.endsWith(nodeSettings), text)
      }
      const backups = await h(1).run("meshctl backup ls --format '{{.Volume}} {{.LastBackup}}'")
      assert.match(backups, /^s_data .* ago$/m)
      assert.doesNotMatch(backups, /^s_scratch .* ago$/m)
    })

    test('promotes one of its canaries and rolls the other back, without a failed request', async () => {
      await underLoad(async () => {
        await h(1).run('meshctl service promote s_web; meshctl service rollback s_api')
        await assertServes('http://HOST/version', '2')
        await assertServes('http://HOST:8082/version', '1')
      })
      assert.equal(await inspect('{{.UpdateStatus.State}}', 's_web'), 'completed')
    })

    test('takes the commands and the stack file again, with the same limits and tasks', async () => {
      const tasks = 'meshctl service ps --quiet --filter desired-state=running s_web s_store s_echo'
      const running = await h(1).run(tasks)
      await h(1).run(`${settingsScript}; ${deploy} --detach s`)
      await h(1).poll('meshctl service promote s_api')
      await assertLimitsAreKept()
      assert.equal(await h(1).run(tasks), running)
    })

    test('restores its backup and its snapshot, and the doctor finds no error', async () => {
      await h(1).run(`meshctl volume restore --yes --at ${oldBackup} s_data`)
      await assertServes('http://HOST:8080/', 'first hunter2')
      await h(1).run('meshctl service rm guest; meshctl cluster snapshot restore --yes backup.snap')
      await assertLabelsApply()
      await assertServes('http://HOST:8080/', 'first hunter2')
      await h(1).run('meshctl backup run s_data; meshctl backup verify s_data')
      await eventually(async () => {
        const findings = await findingsOn(h(1))
        assert.deepEqual(
          findings.filter(({ Severity }) => Severity === 'error'),
          [],
        )
      })
    })

    test('leaves the task with mesh.reschedule=none on a lost node, and replaces another', async () => {
      await h(1).run('meshctl node update --label-add spare=true h1')
      await h(4).cutPower()
      await h(1).poll(`[ "$(${nodeOf('guest')})" = h1 ]; docker ps | grep guest`)
      assert.equal(await h(1).run(nodeOf('single')), 'h4')
    })
  },
)
