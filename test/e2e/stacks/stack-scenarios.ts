import assert from 'node:assert/strict'
import { appendFile, cp, mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { ApiService } from '#model/responses/objects.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { getOver } from '#test/support/http.ts'
import { dockerOn, ok, outputOf } from '#test/support/meshctl.ts'
import {
  execInTask,
  idsOf,
  runningTasksOf,
  tasksOf,
  timeoutMs,
  waitForNoContainers,
  waitForSingleTask,
  type Scenario,
} from '../engines/scenario-context.ts'
import { pushImage } from '../engines/image-scenarios.ts'
import { importExampleImages } from './example-images.ts'

const filterFor = (stack: string) => ({ label: [`com.docker.stack.namespace=${stack}`] })

async function servicesOf(fixture: EngineFixture, stack: string): Promise<ApiService[]> {
  const services = await fixture.withClient(fixture.machines[0], (client) =>
    client.services(filterFor(stack)),
  )
  return services.toSorted((left, right) => left.Spec.Name.localeCompare(right.Spec.Name))
}

async function assertStackIsGone(fixture: EngineFixture, stack: string): Promise<void> {
  const filters = filterFor(stack)
  const lists = await fixture.withClient(fixture.machines[0], (client) =>
    Promise.all([
      client.services(filters),
      client.call('GET /networks', { query: { filters } }),
      client.call('GET /secrets', { query: { filters } }),
      client.call('GET /configs', { query: { filters } }),
    ]),
  )
  assert.deepEqual(lists.flat(), [])
}

async function folderWith(
  fixture: EngineFixture,
  name: string,
  files: Record<string, string>,
): Promise<string> {
  const dir = join(fixture.dir, name)
  await mkdir(dir, { recursive: true })
  for (const [file, text] of Object.entries(files)) await writeFile(join(dir, file), text)
  return dir
}

const examplePort = 8080
/** Each request starts `psql` and a server process, so a client without this pause would take a whole core. */
const examplePauseMs = 250
const exampleServices = ['app', 'backup', 'db', 'migrate', 'proxy'].map((name) => `notes_${name}`)

async function pageOf(fixture: EngineFixture, machine: Machine): Promise<string> {
  return (await getOver(await fixture.connect(machine, examplePort), {}, timeoutMs)).body
}

const example: Scenario = {
  name: 'the example stack is deployed and updated with both CLIs, fails no request, and is removed',
  needsDockerCli: true,
  async run(fixture) {
    const [n1, n2, n3] = fixture.machines
    const docker = dockerOn(n2)
    const dir = join(fixture.dir, 'notes')
    await cp(join(import.meta.dirname, '../../../docs/examples/notes'), dir, { recursive: true })
    await writeFile(join(dir, 'db_password.txt'), 'correct horse\n')
    const file = join(dir, 'compose.yaml')
    const common = ['--resolve-image', 'never', '-c', file]
    const ordered = [...common, '-c', join(dir, 'order.yaml'), 'notes']
    const retitle = async (from: string, to: string): Promise<void> =>
      writeFile(file, (await readFile(file, 'utf8')).replace(`:-${from}}`, `:-${to}}`))
    await importExampleImages(fixture)

    await docker('stack', 'deploy', ...common, 'notes')
    await waitFor(
      'every node serves the notes',
      async () => {
        for (const machine of fixture.machines) {
          assert.equal(await pageOf(fixture, machine), 'Notes\nThe first note\n')
        }
        return true
      },
      2 * timeoutMs,
    )
    assert.match(await docker('stack', 'ls'), /^notes +5\b/m)
    const homeOf = (volume: string) => ok(n1, 'volume', 'inspect', '-f', '{{.Home}}', volume)
    assert.match(
      await docker('stack', 'ps', 'notes'),
      new RegExp(`notes_db\\.1 +postgres:17 +${await homeOf('notes_data')} +Running`),
    )
    // The first size may be that of the empty volume, and a slow machine takes the next one minutes later.
    await waitFor('the database is measured', async () =>
      /^notes_data +n\d +[\d.]+(?:[KkM]i?)?B +notes_db .* in use$/m.test(
        await ok(n3, 'volume', 'ls'),
      ),
    )
    assert.match(await docker('stack', 'services', 'notes'), /notes_migrate +replicated job/)

    const before = await servicesOf(fixture, 'notes')
    // The Docker CLI has not recorded what depends on what.
    assert.match(
      await ok(n3, 'stack', 'deploy', ...ordered),
      /^(?:update service notes_\w+\n {2}\+ depends_on\n){2}deploying release 1\nnotes_[^]*stack notes converged/,
    )
    for (const { ID, Spec, JobStatus } of await servicesOf(fixture, 'notes')) {
      const former = before.find((it) => it.ID === ID) ?? assert.fail(Spec.Name)
      assert.ok(isSameContainer(former.Spec.TaskTemplate, Spec.TaskTemplate), Spec.Name)
      assert.deepEqual(JobStatus?.JobIteration, former.JobStatus?.JobIteration)
    }
    assert.match(await ok(n3, 'stack', 'deploy', '--dry-run', ...ordered), /^no changes/)
    const untouched = async () =>
      idsOf([
        ...(await runningTasksOf(fixture, 'notes_db')),
        ...(await runningTasksOf(fixture, 'notes_proxy')),
      ])
    const untouchedIds = await untouched()

    const updateTwice = async (): Promise<void> => {
      await appendFile(
        join(dir, 'schema.sql'),
        "INSERT INTO notes VALUES (2, 'Another') ON CONFLICT DO NOTHING;\n",
      )
      await retitle('Notes', 'Second')
      const output = await ok(n3, 'stack', 'deploy', ...ordered)
      assert.match(
        output,
        /^rotate config notes_schema\nupdate job notes_migrate\n.*\nupdate service notes_app\n {2}~ Env\.TITLE\n/,
      )
      assert.match(
        output,
        /notes_app: waiting for notes_migrate\n[^]*notes_migrate: completed\n[^]*notes_app: updating/,
      )
      assert.equal(await pageOf(fixture, n1), 'Second\nThe first note\nAnother\n')

      await retitle('Second', 'Third')
      await docker('stack', 'deploy', ...common, 'notes')
      // docker has dropped the label with the order of a stop. Nothing else differs.
      assert.match(
        await outputOf(n1.daemon.meshctl('stack', 'deploy', ...ordered)),
        /^(?:update service \w+\n {2}\+ depends_on\n)+(?! |update|rerun)/,
      )
      assert.equal(await pageOf(fixture, n2), 'Third\nThe first note\nAnother\n')
    }
    const failures = await fixture.underLoad(
      examplePort,
      fixture.machines,
      updateTwice,
      examplePauseMs,
    )
    assert.deepEqual(failures, [])
    assert.deepEqual(await untouched(), untouchedIds)

    assert.deepEqual(await tasksOf(fixture, 'notes_backup'), [])
    await ok(n1, 'service', 'run', 'notes_backup')
    const read = [
      'run',
      '--rm',
      '--network=none',
      '-v',
      'notes_backups:/b',
      'busybox',
      'sh',
      '-c',
      'cat /b/*',
    ]
    const backupHome = await homeOf('notes_backups')
    const { engine } = fixture.machines.find(({ name }) => name === backupHome) ?? n1
    assert.match((await engine?.docker(...read)) ?? '', /2\tAnother/)

    await ok(n1, 'stack', 'rm', 'notes')
    await assertStackIsGone(fixture, 'notes')
    await waitForNoContainers(fixture, ...exampleServices)
    const dataHome = await homeOf('notes_data')
    await dockerOn(fixture.machines.find(({ name }) => name === dataHome) ?? n1)(
      'volume',
      'rm',
      'notes_data',
    )
    await ok(n3, 'volume', 'rm', 'notes_backups')
    await waitFor(
      'no node has the volumes',
      async () => (await ok(n1, 'volume', 'ls', '-q', '-f', 'name=notes_')) === '',
    )
  },
}

/** Every key that both CLIs honour, in the forms whose order or defaults could differ. */
const everyKey = `
version: "3.13"
services:
  full:
    image: library/busybox
    entrypoint: sh -c
    command: sleep "1 000" a\\ b ''
    hostname: "{{.Node.Hostname}}"
    working_dir: /tmp
    user: "1:1"
    init: false
    tty: true
    stdin_open: true
    read_only: true
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    restart: on-failure:3
    environment: {A: , A1: 1, A_: 2.50, B: "", HOME: }
    env_file: vars.env
    labels: [a, b=1]
    cap_add: [sys_time, NET_ADMIN]
    cap_drop: [chown, net_admin, all]
    dns: [198.18.0.2, 198.18.0.1]
    dns_search: example.test
    extra_hosts: {z: 198.18.0.3, a: "::1", a-b: host-gateway}
    sysctls: [net.core.somaxconn=512]
    ulimits: {nproc: 100, nofile: {soft: 10, hard: 20}}
    healthcheck: {test: a && b, interval: 1.5s, timeout: 1s, retries: 0, start_period: 2s, start_interval: 1s}
    logging: {driver: json-file, options: {max-file: 2}}
    ports: ["18191:80", "18190:81/udp", "18192-18193:82", {target: 5, published: 18194, mode: host}]
    networks: {other: {aliases: [z, b]}, default: }
    secrets: [two, {source: one, target: /x, uid: "1", mode: 0400}]
    configs: [{source: one, target: t}]
    volumes:
      - /anonymous/
      - own:/own/:ro,nocopy
      - ./here:/here:rshared
      - /a/../b/:/absolute
      - shared:/shared
      - {type: tmpfs, target: /t, tmpfs: {size: 1000}}
      - {type: bind, source: ./x, target: /x2, consistency: cached}
    deploy:
      replicas: 0
      labels: {c: ""}
      update_config: {order: start-first, delay: 1s, max_failure_ratio: 0.3}
      rollback_config: {parallelism: 0}
      resources:
        limits: {cpus: "0.35", memory: 1.5G, pids: 9}
        reservations: {memory: 8m, generic_resources: [{discrete_resource_spec: {kind: k, value: 1}}]}
      placement: {constraints: [node.role==manager], preferences: [{spread: node.labels.a}], max_replicas_per_node: 2}
  bare:
    image: busybox
    networks: [hostnet]
    healthcheck: {disable: true}
    deploy: {mode: global, endpoint_mode: dnsrr, restart_policy: {delay: 0s}, placement: {constraints: [node.id==none]}}
networks:
  other: {attachable: true, labels: [a=b]}
  hostnet: {external: true, name: host}
volumes:
  own: {driver_opts: {a: 1}, labels: [x=y]}
  shared: {external: true}
secrets: {one: {file: vars.env}, two: {file: vars.env, name: parity-a}}
configs: {one: {file: vars.env, template_driver: golang}}
`

const parity: Scenario = {
  name: 'both stack CLIs make the same specs of one file',
  needsDockerCli: true,
  async run(fixture) {
    const [n1] = fixture.machines
    const dir = await folderWith(fixture, 'parity', {
      'stack.yml': everyKey,
      'vars.env': 'V=1\nB=2\n',
    })
    const flags = ['--resolve-image', 'never', '-c', join(dir, 'stack.yml'), 'parity']
    await ok(n1, 'stack', 'deploy', '--detach', ...flags)
    const ours = await servicesOf(fixture, 'parity')
    await dockerOn(n1)('stack', 'deploy', ...flags)
    const theirs = await servicesOf(fixture, 'parity')
    assert.equal(ours.length, 2)
    for (const [at, { Spec }] of theirs.entries()) {
      const own = ours[at]?.Spec.TaskTemplate
      assert.ok(
        own && isSameContainer(own, Spec.TaskTemplate),
        JSON.stringify([own, Spec.TaskTemplate]),
      )
    }
    assert.equal(
      await outputOf(n1.daemon.meshctl('stack', 'deploy', '--dry-run', ...flags)),
      'no changes\n',
    )
    await dockerOn(n1)('stack', 'rm', '--detach=false', 'parity')
    await assertStackIsGone(fixture, 'parity')
  },
}

interface Release {
  readonly job?: string
  readonly app?: string
  readonly token?: string
}

const releaseFile = ({
  job = 'true',
  app = 'sleep 1000',
  token = 'first-token',
}: Release): string => `
services:
  prepare:
    image: busybox
    command: [sh, -c, "${job}"]
  app:
    image: busybox
    command: [sh, -c, "${app}"]
    stop_signal: SIGKILL
    shm_size: 3m
    tmpfs: /scratch:size=1m
    configs: [token]
    depends_on: {prepare: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 5s, failure_action: rollback}, rollback_config: {monitor: 100ms}}
configs:
  token: {content: ${token}}
`

const withoutRestart = `
services:
  import: {image: busybox, command: [sh, -c, "sleep 2; exit 1"]}
  db: {image: busybox, command: [sh, -c, "sleep 1; httpd -f & until [ -e /crash ]; do sleep 0.1; done; exit 1"], stop_signal: SIGKILL}
`

const scripts: Scenario = {
  name: 'without `restart`, a script that fails is not run again, and a service that has listened is',
  async run(fixture) {
    const [n1] = fixture.machines
    const dir = await folderWith(fixture, 'scripts', { 'compose.yaml': withoutRestart })
    const flags = ['--resolve-image', 'never', '-c', join(dir, 'compose.yaml')]
    const { code, stderr } = await n1.daemon.meshctl('stack', 'deploy', ...flags)
    assert.equal(code, 6, stderr)
    assert.match(stderr, /scripts_import failed and will not be restarted/)

    await waitFor('the database is known to listen', async () =>
      (await servicesOf(fixture, 'scripts')).some((it) => it.IsLongRunning),
    )
    const first = await waitForSingleTask(fixture, 'scripts_db')
    await execInTask(first, 'sh', '-c', '(sleep 0.5; touch /crash) >/dev/null 2>&1 &')
    await waitFor('the database has returned', async () =>
      (await runningTasksOf(fixture, 'scripts_db')).some(({ id }) => id !== first.task.ID),
    )
    assert.equal((await tasksOf(fixture, 'scripts_import')).length, 1)

    await ok(n1, 'service', 'restart', '--detach', 'scripts_import')
    await waitFor(
      'the script has run again',
      async () => (await tasksOf(fixture, 'scripts_import')).length === 2,
    )
    await ok(n1, 'stack', 'rm', '--detach=false', 'scripts')
  },
}

const failures: Scenario = {
  name: 'a stack deployment stops at a failed job, reports a rollback, prunes, and follows a removal',
  longReason: 'rule-tested-in-ci',
  async run(fixture) {
    const [n1] = fixture.machines
    const deploy = async (text: string, ...flags: string[]) => {
      const file = join(
        await folderWith(fixture, 'release', { 'compose.yaml': text }),
        'compose.yaml',
      )
      return n1.daemon.meshctl('stack', 'deploy', '--resolve-image', 'never', '-c', file, ...flags)
    }
    const first = await deploy(releaseFile({}))
    assert.equal(first.code, 0, first.stderr)
    const task = await waitForSingleTask(fixture, 'release_app')
    assert.match(
      await execInTask(task, 'sh', '-c', 'cat /token; df -k /dev/shm /scratch'),
      /^first-token[^]* 3072 [^]* 1024 /,
    )

    const broken = releaseFile({ job: 'exit 3', token: 'second-token' })
    const failed = await deploy(broken)
    assert.equal(failed.code, 7, failed.stderr)
    assert.match(failed.stderr, /release_app was not updated[^]*job release_prepare failed/)
    assert.doesNotMatch(failed.stdout + failed.stderr, /second-token/)
    assert.equal((await waitForSingleTask(fixture, 'release_app')).task.ID, task.task.ID)
    assert.match(
      (await deploy(broken, '--dry-run')).stdout,
      /^rotate config release_token\nupdate job release_prepare\n[^]*^update service release_app\n/m,
    )

    const rolledBack = await deploy(releaseFile({ app: 'exit 1' }))
    assert.equal(rolledBack.code, 7, rolledBack.stderr)

    const other = 'services: {other: {image: busybox, scale: 0}}'
    assert.match((await deploy(other)).stderr, /no longer define release_app/)
    assert.equal((await deploy(other, '--prune')).code, 0)
    assert.match(await ok(n1, 'stack', 'ls'), /^release +1 +\d+ +succeeded$/m)
    assert.match(await ok(n1, 'stack', 'services', 'release'), /release_other +replicated +0\/0/)
    await ok(n1, 'stack', 'rm', 'release')
    assert.equal((await deploy(releaseFile({}))).code, 0)
    assert.match(
      await ok(n1, 'stack', 'ps', 'release'),
      /release_app\.1 +busybox:latest +n\d +Running/,
    )
    await ok(n1, 'stack', 'rm', 'release')
    await assertStackIsGone(fixture, 'release')
    await waitForNoContainers(fixture, 'release_app', 'release_prepare')
  },
}

const digests: Scenario = {
  name: 'a stack follows a tag in a private registry as --resolve-image selects',
  needsDockerCli: true,
  longReason: 'variant-in-ci',
  async run(fixture) {
    const [n1] = fixture.machines
    const image = `${fixture.registries.authenticated.host}/stack/app`
    const text = `services: {app: {image: "${image}", command: sleep 1000, stop_signal: SIGKILL, deploy: {mode: global}}}`
    const file = join(await folderWith(fixture, 'pinned', { 'stack.yml': text }), 'stack.yml')
    const diff = (when: string) =>
      outputOf(
        n1.daemon.meshctl(
          'stack',
          'deploy',
          '--dry-run',
          '--resolve-image',
          when,
          '-c',
          file,
          'pinned',
        ),
      )
    await pushImage(fixture, image)
    await ok(n1, 'stack', 'deploy', '--with-registry-auth', '-c', file, 'pinned')
    const ids = idsOf(await runningTasksOf(fixture, 'pinned_app'))
    assert.equal(ids.length, 3)
    await dockerOn(n1)('stack', 'deploy', '--with-registry-auth', '-c', file, 'pinned')
    assert.equal(await diff('always'), 'no changes\n')
    await pushImage(fixture, image, '2')
    assert.deepEqual([await diff('changed'), await diff('never')], ['no changes\n', 'no changes\n'])
    assert.match(await diff('always'), /~ Image: \S+:latest@\w{12} → \S+:latest@\w{12}$/m)
    assert.deepEqual(idsOf(await runningTasksOf(fixture, 'pinned_app')), ids)
    await ok(n1, 'stack', 'rm', 'pinned')
    await waitForNoContainers(fixture, 'pinned_app')
  },
}

/** Deployments of stacks with `meshctl stack` and `docker stack`. */
export const stackScenarios: readonly Scenario[] = [example, parity, scripts, failures, digests]
