// Records the fixtures of this version for `stored-data.test.ts`. The README of this folder has the command.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { cpSync, existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { productVersion } from '#platform/runtime/paths.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { foldersDir } from '#test/support/soak/machine.ts'
import { floatingAddress } from '#test/support/soak/stacks.ts'
import { releasesDir, siteFiles, siteHost, siteLogin, StoredCluster } from './stored-cluster.ts'

/** The certificates must outlive 1.x, because the test runs with the real clock. */
const lifetimeDays = 15 * 365
const lifetime = `${24 * lifetimeDays}h`

/** These commands print only stable fields that do not change with time. */
const commands = [
  'info --format {{.Swarm.Cluster.ID}}',
  'node ls --format {{.ID}},{{.Hostname}},{{.Status}},{{.ManagerStatus}}',
  'service ls --format {{.ID}},{{.Name}},{{.Image}},{{.Ports}}',
  'service inspect --format {{.Spec.Labels}} shop_web shop_report',
  'service inspect --format {{.Spec.Labels}},{{.PreviousSpec.Labels}},{{.Spec.UpdateConfig.Order}} blog_web',
  'network ls --filter driver=overlay --format {{.ID}},{{.Name}}',
  'secret ls --format {{.ID}},{{.Name}}',
  'config ls --format {{.ID}},{{.Name}}',
  'volume ls --format {{.Name}},{{.Home}}',
  'image ls --format {{.Name}},{{.Digest}}',
  'route ls --format {{.Name}},{{.Rule}},{{.Middlewares}}',
  'cert ls --format {{.Names}},{{.NotAfter}},{{.KeyType}}',
  'edge inspect --format {{.Acme.Profile}}',
  'edge inspect --format {{.EntryPoints}}',
  'address ls --quiet',
  'user ls --format {{.Name}},{{.Role}},{{.Stacks}},{{.Fingerprint}}',
  'notify ls --format {{.Name}},{{.Address}}',
  'backup target ls --format {{.Name}},{{.Address}},{{.Schedule}}',
  'exec shop_web grep -ao KEY=[[:print:]]* /proc/1/environ',
  'exec notes_web cat /folder/file /anonymous/file',
]

const stack = {
  services: {
    web: {
      image: 'busybox',
      command: 'httpd -f -p 80 -h /www',
      stop_signal: 'SIGKILL',
      environment: { KEY: '{{secret "/www/secret/file"}}' },
      secrets: [{ source: 'key', target: '/www/secret/file' }],
      configs: [{ source: 'settings', target: '/www/config/file' }],
      volumes: ['data:/www/volume'],
      deploy: {
        placement: { constraints: ['node.labels.data==yes'] },
        labels: {
          'mesh.route': `${siteHost}:80`,
          'mesh.route.password': `${siteLogin.user}:{SHA}${hash('sha1', siteLogin.password, 'base64')}`,
          'mesh.callers': 'report',
          'mesh.discovery': 'started',
          'mesh.max-requests': '8',
        },
      },
    },
    report: {
      image: 'busybox',
      command: 'true',
      deploy: { mode: 'replicated-job', labels: { 'mesh.job.schedule': '@yearly' } },
    },
    idle: { image: 'busybox', ports: ['8080:80'], deploy: { replicas: 0 } },
  },
  secrets: { key: { file: './secret' } },
  configs: { settings: { file: './config' } },
  volumes: { data: {} },
}

/** A site without data, which gets the defaults of an update. */
const blogStack = (version: string): object => ({
  services: {
    web: {
      image: 'busybox',
      command: 'httpd -f -p 80',
      stop_signal: 'SIGKILL',
      environment: { VERSION: version },
      deploy: { labels: { 'mesh.route': 'blog.example.com:80' } },
    },
  },
})

/** A site whose data is in a folder and in an anonymous volume. Each version adds a line to both. */
const notesStack = (version: string): object => ({
  services: {
    web: {
      image: 'busybox',
      command: ['sh', '-c', `${noteOnce('/folder')}; ${noteOnce('/anonymous')}; exec httpd -f`],
      stop_signal: 'SIGKILL',
      environment: { VERSION: version },
      volumes: [`${foldersDir}/notes:/folder`, '/anonymous'],
      deploy: { placement: { constraints: ['node.labels.data==yes'] } },
    },
  },
})

const noteOnce = (dir: string): string =>
  `grep -qs $$VERSION ${dir}/file || echo $$VERSION >>${dir}/file`

const dynamicFile = {
  http: {
    routers: { old: { rule: 'Host(`old.example.com`)', service: 'old', entryPoints: ['web'] } },
    services: { old: { loadBalancer: { servers: [{ url: 'http://192.0.2.1' }] } } },
  },
}

const destination = join(releasesDir, productVersion)
assert.ok(!existsSync(destination), `${destination} exists, and a release's fixtures never change`)

await using cluster = new StoredCluster()
const { manager, worker } = cluster
const fixtures = join(cluster.dir, 'fixtures')
const certificatePath = join(fixtures, 'site.crt')
mkdirSync(fixtures)

await cluster.boot()
await joinNodes()
await deploySite()
await updateBlog()
await updateNotes()
await fillRaftLog()
await addOtherObjects()
await saveFixtures()
cpSync(fixtures, destination, { recursive: true })
console.log(destination)

/** Writes a file that a command reads, and returns its path. */
function inputFile(name: string, content: string): string {
  const path = join(cluster.dir, name)
  writeFileSync(path, content)
  return path
}

async function joinNodes(): Promise<void> {
  for (const machine of cluster.machines) await eventually(() => ok(machine, 'info'))

  await cluster.meshctl(`swarm init --cert-expiry ${lifetime}`)
  // The expiry applies only to later certificates, so the manager needs a new certificate.
  await cluster.meshctl('swarm ca --rotate --quiet')

  const token = await ok(manager, 'swarm', 'join-token', '--quiet', 'worker')
  await ok(worker, 'swarm', 'join', '--token', token, manager.daemon.address)
  await cluster.meshctl(`node update --label-add data=yes ${worker.name}`)
}

async function deploySite(): Promise<void> {
  const keyPath = join(cluster.dir, 'site.key')
  await manager.run(
    ...['openssl', 'req', '-x509', '-nodes', '-newkey', 'ec', '-pkeyopt', 'group:P-256'],
    ...['-subj', `/CN=${siteHost}`, '-addext', `subjectAltName=DNS:${siteHost}`],
    ...['-days', String(lifetimeDays), '-out', certificatePath, '-keyout', keyPath],
  )
  await cluster.meshctl('edge enable')
  await cluster.meshctl(`cert add ${certificatePath} ${keyPath}`)

  inputFile('secret', siteFiles.secret)
  inputFile('config', siteFiles.config)
  const stackFile = inputFile('compose.yaml', JSON.stringify(stack))
  await cluster.meshctl(`stack deploy --resolve-image never --detach -c ${stackFile} shop`)
  const write = `printf '${siteFiles.volume}' >/www/volume/file`
  await eventually(() => ok(manager, 'exec', 'shop_web', 'sh', '-c', write))
  await cluster.awaitSite(certificatePath)
}

/** Stores the marks of two deploys, a restart that keeps the rollback target, and tasks with a first request. */
async function updateBlog(): Promise<void> {
  for (const version of ['1', '2']) {
    const stackFile = inputFile('blog.yaml', JSON.stringify(blogStack(version)))
    await cluster.meshctl(`stack deploy --resolve-image never -c ${stackFile} blog`)
  }
  await cluster.meshctl('service restart blog_web')
}

/** Stores kept data, and a restore point of it. */
async function updateNotes(): Promise<void> {
  await worker.run('mkdir', `${foldersDir}/notes`)
  for (const version of ['1', '2']) {
    const stackFile = inputFile('notes.yaml', JSON.stringify(notesStack(version)))
    await cluster.meshctl(`stack deploy --resolve-image never -c ${stackFile} notes`)
  }
}

/** Writes until the manager takes a Raft snapshot, so that its data has a snapshot and later entries. */
async function fillRaftLog(): Promise<void> {
  const filler = inputFile('filler', 'x'.repeat(40_000))
  await waitFor('a Raft snapshot', async () => {
    await cluster.meshctl(`config create filler ${filler}`)
    await cluster.meshctl('config rm filler')
    return manager.daemon.log().includes('snapshot taken')
  })
}

async function addOtherObjects(): Promise<void> {
  const layer = join(cluster.dir, 'layer.tar')
  execFileSync('tar', ['-cf', layer, '-C', cluster.dir, 'config'])
  await manager.engine.docker('import', layer, 'shop/assets:1')
  process.env['DOCKER_HOST'] = `unix://${manager.engine.socket}`

  const steps = [
    'image push shop/assets:1',
    'service update --detach --image shop/assets:1 shop_idle',
    `edge apply ${inputFile('dynamic.yml', JSON.stringify(dynamicFile))}`,
    'edge update --acme-profile shortlived --entrypoint-add vpn=10.8.0.1:443',
    `address add ${floatingAddress}`,
    `user add ci --role deployer --expiry ${lifetime} --output ${join(cluster.dir, 'ci')}`,
    `user add blog-ci --role releaser --stack blog --expiry ${lifetime} --output ${join(cluster.dir, 'blog-ci')}`,
    'notify add https://example.com/hooks/meshd',
    `backup target add local node:${manager.name} --schedule @yearly`,
    'backup run shop',
    'backup run notes',
  ]
  for (const step of steps) await cluster.meshctl(step)
}

async function saveFixtures(): Promise<void> {
  const [backupId] = await cluster.meshctl('backup ls --quiet shop_data')
  const expected = { backupId, outputs: await cluster.outputsOf(commands) }
  writeFileSync(join(fixtures, 'expected.json'), JSON.stringify(expected, null, 2))
  await cluster.meshctl(`cluster snapshot save ${join(fixtures, 'cluster.snapshot')}`)

  await Promise.all(cluster.machines.map((machine) => machine.endDaemon('SIGTERM')))
  cluster.saveDisks(fixtures)
}
