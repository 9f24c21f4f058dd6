// Runs the commands of docs/move/swarm.md on three booted machines, with a real Swarm, Traefik, ACME server
// and PostgreSQL.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { productRoot } from '#platform/runtime/paths.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { findingsOn, installMeshd, runOnAll } from '#test/support/hosts/host-cluster.ts'
import { startPublicServices } from '#test/support/hosts/public-services.ts'
import { visit, visitDuring } from '#test/support/load/site-clients.ts'
import { observedEntrypoint } from '#test/support/volumes/database.ts'
import { Ledger } from '#test/support/volumes/ledger.ts'
import { postgresDataDir, postgresImage } from '#test/support/volumes/postgres-image.ts'

const guide = readFileSync(join(productRoot, 'docs/move/swarm.md'), 'utf8')
const client = '198.18.61.254'

// Without IPVS, a Swarm has neither virtual IPs nor its routing mesh, so the stacks use neither.
const proxyStack = `
  traefik:
    image: traefik:v3
    command:
      - --entrypoints.web.address=:80
      - --entrypoints.websecure.address=:443
      - --entrypoints.websecure.http.tls.certresolver=le
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=proxy
      - --certificatesresolvers.le.acme.email=ops@example.com
      - --certificatesresolvers.le.acme.storage=/acme/acme.json
      - --certificatesresolvers.le.acme.httpchallenge.entrypoint=web
    environment: [LEGO_CA_CERTIFICATES=/roots.pem]
    extra_hosts: ['acme-v02.api.letsencrypt.org:${client}']
    ports: [{ target: 80, published: 80, mode: host }, { target: 443, published: 443, mode: host }]
    volumes: [acme:/acme, /var/run/docker.sock:/var/run/docker.sock, '/etc/roots.pem:/roots.pem:ro']
    networks: [proxy]
    deploy: { endpoint_mode: dnsrr, placement: { constraints: [node.role==manager] } }
volumes: { acme: {} }`

/** Only the client's own address passes the guard. */
const siteService = (name: string, before = 'true'): string => `
  web:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -ec, '${before}; echo ${name} >/tmp/index.html; exec httpd -f -p 80 -h /tmp']
    networks: [proxy, default]
    deploy:
      endpoint_mode: dnsrr
      labels:
        - traefik.enable=true
        - traefik.http.routers.${name}.rule=Host(\`${name}.example.com\`)
        - traefik.http.routers.${name}.middlewares=${name}
        - traefik.http.middlewares.${name}.ipallowlist.sourcerange=${client}
        - traefik.http.services.${name}.loadbalancer.server.port=80`

const shopStack = `${siteService('shop', 'if [ -e /observer/broken ] && [ ! -e /observer/$$SERVICE ]; then echo broken; exit 1; fi')}
    environment: ['SERVICE={{.Service.ID}}']
    volumes: ['/srv/share/observer:/observer:ro']
  db:
    image: postgres
    stop_signal: SIGINT
    secrets: [db_password]
    ports: [{ target: 5432, published: 5432, mode: host }]
    volumes: ['data:${postgresDataDir}', '/srv/share/observer:/observer:ro']
    deploy: { endpoint_mode: dnsrr, placement: { constraints: [node.labels.disk==ssd] } }
volumes: { data: {} }
secrets: { db_password: { external: true } }`

async function dial(host: DebianHost): Promise<Socket> {
  const socket = connect(5432, host.address)
  await once(socket, 'connect', { signal: AbortSignal.timeout(500) }).catch((error: unknown) => {
    socket.destroy()
    throw error
  })
  return socket
}

test(
  'a Swarm moves in stack by stack, goes back, moves in again and is left, without a lost write',
  { skip: hostsUnavailable('pebble') ?? false },
  async () => {
    await using lan = new DebianLan()
    await lan.boot(['bookworm', 'bookworm', 'bookworm'])
    const [h1, h2, h3] = lan.hosts as [DebianHost, DebianHost, DebianHost]
    await using _ = await startPublicServices(lan, { name: 'shop.example.com', host: h1 }, 0)
    await installMeshd(lan, {
      busybox: {},
      postgres: postgresImage(observedEntrypoint, { programs: ['flock'] }),
      'traefik:v3': {
        // `flock` brings the dynamic loader.
        programs: [await condaProgram('traefik'), 'flock'],
        changes: ['ENTRYPOINT ["/usr/bin/traefik"]'],
      },
    })
    const deploy = (name: string, services: string): Promise<string> => {
      const content = `version: "3.8"\nnetworks: { proxy: { external: true } }\nservices:${services}\n`
      writeFileSync(join(lan.share, `${name}.yml`), content)
      return h1.run(`docker stack deploy --resolve-image never -c ${name}.yml ${name}`)
    }
    const siteOf = (name: string) => ({
      address: h1.address,
      host: `${name}.example.com`,
      body: name,
    })
    /** The guard refuses a machine, but only after a handshake with a certificate of the CA. */
    const awaitSite = async (name: string, { address } = h1): Promise<void> => {
      const url = `https://${name}.example.com`
      await h2.poll(
        `curl -sS --connect-to ::${address}: -o /dev/null -w '%{http_code}' ${url} | grep 403`,
      )
      await eventually(async () => assert.equal(await visit(address, url), name))
    }
    const documented = async (command: string): Promise<void> => {
      assert.ok(guide.includes(`${command}\n`), `the guide lacks ${command}`)
      console.log(`$ ${command}\n${await h1.run(`${command} <<<y 2>&1`)}`)
    }

    await runOnAll(lan, 'apt install --yes rsync')
    mkdirSync(join(lan.share, 'observer'))
    const created = await h1.run(`docker swarm init --advertise-addr ${h1.address}`)
    for (const host of [h2, h3]) {
      await host.run(/docker swarm join --token .*/.exec(created)?.[0] ?? 'false')
    }
    await h1.run(`touch observer/lock && mkfifo observer/events
      systemd-run sh -c 'cat <>/srv/share/observer/events >/srv/share/events'
      docker network create -d overlay proxy
      printf 'hunter2\\n\\377' | tee password | docker secret create db_password -
      docker node update --label-add disk=ssd h2`)
    await deploy('shop', shopStack)
    await deploy('blog', siteService('blog'))
    await using ledger = new Ledger([() => dial(h2)])
    await ledger.waitForWrites()
    await deploy('proxy', proxyStack)
    // From now on, only the import keeps the database from starting empty on another machine.
    await h1.run('for node in h1 h3; do docker node update --label-add disk=ssd $node; done')
    for (const name of ['shop', 'blog']) await awaitSite(name)

    /** Runs a step under load, and checks the database. Returns the failed requests of both sites. */
    const underLoad = async (step: Promise<unknown>): Promise<string[]> => {
      const { count } = ledger
      const visits = await Promise.all(['shop', 'blog'].map((it) => visitDuring(siteOf(it), step)))
      await ledger.waitForWrites()
      await ledger.assertComplete()
      const events = readFileSync(join(lan.share, 'events'), 'utf8')
      assert.match(events, /^start\nempty\n(start\n)*$/)
      const figures = visits.map(
        (it) => `${it.failures.length} of ${it.count} requests failed within ${it.outageMs} ms`,
      )
      console.log(
        `${figures.join('; ')}; ${ledger.count} writes, paused for ${Math.round(ledger.maxGapMs(count))} ms`,
      )
      return visits.flatMap(({ failures }) => failures)
    }
    const unexpected: string[] = []
    const withoutFailure = async (step: Promise<unknown>) =>
      unexpected.push(...(await underLoad(step)))

    const cluster = await h1.run(`meshctl swarm init --advertise-addr ${h1.address}`)
    for (const host of [h2, h3]) {
      await host.run(/meshctl swarm join --token .*/.exec(cluster)?.[0] ?? 'false')
    }
    await documented('meshctl edge import proxy_traefik')
    const versions = 'docker service inspect -f {{.Version.Index}} $(docker service ls -q)'
    const before = await h1.run(versions)
    await documented('meshctl swarm import shop --read-secrets busybox --dry-run')
    assert.equal(await h1.run(`meshctl service ls -q; meshctl secret ls -q; ${versions}`), before)

    // Only here do ports 80 and 443 change hands.
    const refused = await underLoad(documented('meshctl swarm import shop --read-secrets busybox'))
    assert.deepEqual(
      refused.filter((it) => it.includes('status 403')),
      [],
    )
    await h2.run(
      'docker exec $(docker ps -qf name=shop_db) cat /run/secrets/db_password | cmp - password',
    )
    // Traefik gets a certificate through the edge, and every node leads to both sides.
    await h1.run('meshctl edge update --constraint node.labels.disk==ssd')
    await deploy('wiki', siteService('wiki'))
    for (const name of ['wiki', 'shop']) await awaitSite(name, h3)

    await h1.run('meshctl volume move shop_data h3')
    const { stderr } = await h1.attempt('meshctl swarm import shop --back --yes')
    await h1.run(/`(meshctl volume move shop_data h2)`/.exec(stderr)?.[1] ?? assert.fail(stderr))
    await ledger.waitForWrites()
    await withoutFailure(documented('meshctl swarm import shop --back'))
    assert.equal(await h1.run('meshctl service ls -q'), '')

    // The site now starts only in the Swarm. The command is killed once, while the database changes sides.
    await h1.run('touch observer/broken observer/$(docker service inspect -f {{.ID}} shop_web)')
    const failing = h1.attempt(`meshctl swarm import shop --yes >/dev/null &
      until docker service inspect -f '{{json .Spec}}' shop_db | grep moved-to-meshd >/dev/null; do kill -0 $!; sleep 0.1; done
      kill -9 $!
      meshctl swarm import shop --yes --timeout 30s 2>&1`)
    await withoutFailure(failing)
    const failed = await failing
    console.log(failed.stdout)
    assert.equal(failed.code, 7)
    assert.match(failed.stdout, /shop_web\.1@.*\| broken/)
    assert.equal(await h1.run('rm observer/broken; meshctl service ls -q'), '')

    await withoutFailure(documented('meshctl swarm import --read-secrets busybox'))
    await underLoad(documented('meshctl swarm import --back'))
    assert.doesNotMatch(
      await h1.run('docker service inspect -f "{{json .Spec}}" proxy_traefik'),
      /18080|meshd|trustedIPs/,
    )
    for (const name of ['shop', 'blog', 'wiki']) await awaitSite(name)
    await underLoad(h1.run('meshctl swarm import --yes'))

    await withoutFailure(runOnAll(lan, 'docker swarm leave --force'))
    for (const name of ['shop', 'blog', 'wiki']) await awaitSite(name, h3)
    assert.deepEqual(unexpected, [])
    assert.equal(await visit(h1.address, 'http://other.example.com'), 'status 404')
    assert.deepEqual(
      (await findingsOn(h1)).filter(({ Severity }) => Severity === 'error'),
      [],
    )
  },
)
