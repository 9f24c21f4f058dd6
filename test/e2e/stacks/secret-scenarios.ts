// Secrets and configs on real engines: their files, templates, rotation, and where their data goes.
import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { isNotFound } from '#clients/api-client/client-error.ts'
import type { DataKind } from '#model/secrets/data-object.ts'
import { runProgram, waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import {
  createService,
  execInTask,
  idle,
  placedTasksOf,
  removeAndWait,
  tasksOf,
  waitForNoContainers,
  waitForRole,
  waitForSingleTask,
  waitForSpread,
  waitForStatus,
  type PlacedTask,
  type Scenario,
} from '../engines/scenario-context.ts'

function fileWith({ dir }: EngineFixture, data: string | Uint8Array): string {
  const path = join(dir, `data-${randomBytes(6).toString('hex')}`)
  writeFileSync(path, data)
  return path
}

/** Creates a secret or config with meshctl, and returns its id. */
async function create(
  fixture: EngineFixture,
  [kind, name, ...flags]: readonly [DataKind, string, ...string[]],
  data: string | Uint8Array,
): Promise<string> {
  const args = [kind, 'create', ...flags, name, fileWith(fixture, data)]
  return ok(fixture.machines[0], ...args)
}

const shell = (task: PlacedTask, script: string): Promise<string> =>
  execInTask(task, 'sh', '-c', script)

/** The folders on the host that hold files of a task. */
const foldersOf = ({ task }: PlacedTask): string[] =>
  ['/run', '/dev/shm']
    .map((parent) => join(parent, `meshd-secrets-${task.NodeID}`, task.ID))
    .filter((path) => existsSync(path))

const waitForNoFiles = (...tasks: readonly PlacedTask[]): Promise<void> =>
  waitFor('the files of the tasks are deleted', async () => {
    return tasks.flatMap(foldersOf).length === 0
  })

const template = `{{secret "f-pw"}} {{config "/plain"}} {{env "WHERE"}}[{{env "UNSET"}}]
{{.Service.Labels.tier}} {{.Node.Hostname}} {{.Node.Platform.OS}} {{.Task.ID}}`

async function deliversFiles(fixture: EngineFixture): Promise<void> {
  const docker = dockerOn(fixture.machines[0])
  const binary = randomBytes(511_999)
  await Promise.all([
    docker('secret', 'create', 'f-pw', fileWith(fixture, 'hunter2')),
    create(fixture, ['secret', 'f-big'], binary),
    create(fixture, ['config', 'f-pw'], 'a config'),
    create(fixture, ['config', 'f-run'], '#!/bin/sh\necho executed'),
    create(fixture, ['config', 'f-tpl', '--template-driver', 'golang'], template),
  ])
  const flags = `--mode global --read-only --user 33:44 -l tier=db -e WHERE={{.Node.Hostname}}
    --secret f-pw --secret source=f-pw,target=sub/own,uid=33,gid=44,mode=0400
    --secret source=f-big,target=/etc/deep/big,mode=0 --secret source=f-pw,target=/plain
    --config source=f-pw,target=/plain --config source=f-run,mode=0555 --config f-tpl`
  const common = ['-d', '--name', 'files', '--no-resolve-image', '--stop-signal', 'SIGKILL']
  await docker('service', 'create', ...common, ...flags.split(/\s+/), ...idle)
  await waitForSpread(fixture, 'files', [1, 1, 1])
  const tasks = await placedTasksOf(fixture, 'files')
  const script = `cd /run/secrets; stat -c '%n %u:%g %a' f-pw sub/own /etc/deep/big /f-tpl
    cat f-pw sub/own /plain; echo; /f-run; cat /f-tpl; echo
    awk '$2 == "/run/secrets/f-pw" { print $3, substr($4, 1, 2) }' /proc/mounts`
  for (const placed of tasks) {
    const { name, engine } = placed.machine
    assert.deepEqual((await shell(placed, script)).split('\n'), [
      'f-pw 0:0 444',
      'sub/own 33:44 400',
      '/etc/deep/big 0:0 0',
      '/f-tpl 0:0 444',
      'hunter2hunter2a config',
      'executed',
      `hunter2 a config ${name}[]`,
      `db ${name} linux ${placed.task.ID}`,
      'tmpfs ro',
    ])
    const sum = await engine?.docker('exec', '-u0', placed.containerId, 'md5sum', '/etc/deep/big')
    assert.equal(sum?.split(' ')[0], hash('md5', binary))
    assert.equal(foldersOf(placed).length, 1)
  }
  await assert.rejects(docker('secret', 'rm', 'f-pw'), /in use by the following service: files/)
  await removeAndWait(fixture, 'files')
  await waitForNoFiles(...tasks)
  await docker('secret', 'rm', 'f-pw', 'f-big')
  await docker('config', 'rm', 'f-pw', 'f-run', 'f-tpl')
}

async function failsOnlyTheTask(fixture: EngineFixture): Promise<void> {
  await create(fixture, ['secret', 'e-tpl', '--template-driver', 'golang'], 'a\n{{hunter2}}')
  const once = ['--restart-condition', 'none', '--secret']
  await createService(fixture, 'e-uid', [...once, 'source=e-tpl,uid=www'])
  await createService(fixture, 'e-tpl', [...once, 'e-tpl'])
  await create(fixture, ['secret', 'e-pw'], 'hunter2')
  const leak = [...idle.slice(0, 1), 'sh', '-c', 'cat /run/secrets/e-pw; exit 3']
  const flags = ['-d', '--no-resolve-image', '--name', 'e-out', ...once, 'e-pw']
  await ok(fixture.machines[0], 'service', 'create', ...flags, ...leak)
  await waitForStatus(fixture, 'e-out', /^failed.*exit \(3\): see `meshctl service logs`/)
  await waitForStatus(fixture, 'e-uid', /^rejected.*UID of secret e-tpl must be a number/)
  await waitForStatus(fixture, 'e-tpl', /^rejected.*template of secret e-tpl: line 2/)
  assert.doesNotMatch(JSON.stringify(await tasksOf(fixture, 'e-tpl')), /hunter2/)
  await removeAndWait(fixture, 'e-uid', 'e-tpl', 'e-out')
  await ok(fixture.machines[0], 'secret', 'rm', 'e-tpl', 'e-pw')
}

async function rotatesInStack(fixture: EngineFixture): Promise<void> {
  const [first] = fixture.machines
  const docker = dockerOn(first)
  const file = fileWith(fixture, 'one')
  const stack = `version: "3.8"
services:
  app:
    image: busybox
    command: sleep 1000
    stop_grace_period: 1ms
    secrets: [pw]
    deploy: {update_config: {monitor: 100ms}, rollback_config: {monitor: 100ms}}
secrets:
  pw: {file: ${file}}
`
  const deploy = ['stack', 'deploy', '--resolve-image=never', '-c', fileWith(fixture, stack), 'rot']
  const current = async () => {
    const placed = await waitForSingleTask(fixture, 'rot_app')
    return { placed, value: await execInTask(placed, 'cat', '/run/secrets/pw') }
  }
  const rotate = (value: string) =>
    ok(first, 'secret', 'rotate', 'rot_pw', fileWith(fixture, value))
  await docker(...deploy)
  const original = await current()
  assert.equal(original.value, 'one')
  await shell(original.placed, 'touch /run/secrets/new && ! echo x >/run/secrets/pw')

  assert.match(await rotate('two'), /has version 2\nupdating service rot_app\n.*converged/s)
  assert.equal((await current()).value, 'two')
  await waitForNoFiles(original.placed)
  await ok(first, 'service', 'rollback', 'rot_app')
  assert.equal((await current()).value, 'one')
  assert.match(await rotate('two'), /is unchanged at version 2\nupdating service rot_app/)
  const rotated = await current()

  // The stack's file still holds the first value.
  await assert.rejects(docker(...deploy), /only updates to Labels are allowed/)
  writeFileSync(file, 'two')
  // The deploy replaces the previous spec.
  await docker(...deploy)
  const firstId = original.placed.task.Spec.ContainerSpec.Secrets?.[0]?.SecretID ?? ''
  await waitFor('the first version is collected', () =>
    fixture.withClient(first, (client) =>
      client.call('GET /secrets/{}', firstId).then(() => false, isNotFound),
    ),
  )
  const redeployed = await current()
  assert.deepEqual([redeployed.value, redeployed.placed.task.ID], ['two', rotated.placed.task.ID])
  await docker('stack', 'rm', 'rot')
  assert.equal(await docker('secret', 'ls', '-qf', 'name=rot_'), '')
  await waitForNoContainers(fixture, 'rot_app')
  await waitForNoFiles(rotated.placed)
}

/** Whether a daemon's writable memory contains `text`. */
async function isInMemory({ daemon }: Machine, text: string): Promise<boolean> {
  await using memory = await open(`/proc/${daemon.pid}/mem`)
  const buffer = Buffer.alloc(8 << 20)
  const maps = readFileSync(`/proc/${daemon.pid}/maps`, 'latin1')
  for (const [, from, to] of maps.matchAll(/^(\w+)-(\w+) rw/gm)) {
    const end = Number(`0x${to}`)
    for (let at = Number(`0x${from}`); at < end; at += buffer.length - text.length) {
      const read = memory.read(buffer, 0, Math.min(buffer.length, end - at), at)
      // The process may have released the mapping since.
      const { bytesRead } = await read.catch(() => ({ bytesRead: 0 }))
      if (buffer.subarray(0, bytesRead).includes(text)) return true
    }
  }
  return false
}

/** Lists the files of all daemons and engines, logs included, that contain one of `texts`. */
async function filesContaining(fixture: EngineFixture, texts: readonly string[]): Promise<string> {
  const folders = fixture.machines.flatMap(({ daemon, name }) => [
    daemon.options.dir,
    join(fixture.dir, name, 'dockerd.log'),
    join(fixture.dir, name, 'data/containers'),
  ])
  const patterns = texts.flatMap((text) => ['-e', text])
  const { stdout } = await runProgram('grep', ['-rlFs', '-Dskip', ...patterns, ...folders])
  return stdout
}

async function restart({ daemon }: Machine, ...flags: string[]): Promise<void> {
  await daemon.killDaemon()
  daemon.start(undefined, flags)
  await waitUntilUp(daemon)
}

const on = ({ name }: Machine) => ['--constraint', `node.hostname==${name}`]

async function reachesOnlyItsWorker(fixture: EngineFixture): Promise<void> {
  const [manager, , worker] = fixture.machines
  await ok(manager, 'node', 'demote', worker.name)
  await waitForRole(fixture, worker, false)
  const value = randomBytes(24).toString('hex')
  const encoded = btoa(value)
  await create(fixture, ['secret', 'w-pw'], value)
  await createService(fixture, 'w-other', [...on(manager), '--secret', 'w-pw'])
  await waitForSingleTask(fixture, 'w-other')

  // Together, these exceed a Raft entry and a frame of the feed.
  const large = new Map(
    ['a', 'b', 'c', 'd', 'e', 'f'].map((n) => [`w-${n}`, randomBytes(1_023_999)]),
  )
  // On a loaded machine, concurrent writes of this size can exceed the proposal timeout.
  for (const [name, data] of large) await create(fixture, ['config', name], data)
  const configs = [...large.keys()].flatMap((name) => ['--config', name])
  await createService(fixture, 'w-large', [...on(worker), ...configs])
  const sums = await shell(await waitForSingleTask(fixture, 'w-large'), 'cat /w-? | md5sum')
  assert.equal(sums.split(' ')[0], hash('md5', Buffer.concat([...large.values()])))
  assert.equal(await isInMemory(worker, encoded), false)

  await createService(fixture, 'w-own', [...on(worker), '--secret', 'w-pw'])
  const placed = await waitForSingleTask(fixture, 'w-own')
  assert.equal(await isInMemory(worker, encoded), true)
  const stale = join(foldersOf(placed)[0] ?? '', '../task-of-an-earlier-daemon')
  writeFileSync(stale, '')
  await restart(worker)
  await waitFor('stale files are deleted', async () => !existsSync(stale))
  assert.equal((await waitForSingleTask(fixture, 'w-own')).containerId, placed.containerId)
  assert.deepEqual(readdirSync(foldersOf(placed)[0] ?? ''), ['0'])
  assert.equal(await execInTask(placed, 'cat', '/run/secrets/w-pw'), value)
  assert.equal(await filesContaining(fixture, [value, encoded]), '')
  assert.notEqual(await filesContaining(fixture, [placed.task.ID]), '')

  await removeAndWait(fixture, 'w-other', 'w-large', 'w-own')
  await waitForNoFiles(placed)
  await ok(manager, 'secret', 'rm', 'w-pw')
  await ok(manager, 'config', 'rm', ...large.keys())
  await ok(manager, 'node', 'promote', worker.name)
  await waitForRole(fixture, worker, true)
}

async function explainsUnusableFolder(fixture: EngineFixture): Promise<void> {
  const [manager, ...others] = fixture.machines
  for (const machine of others) await restart(machine, '--secrets-dir', '/var/lib')
  await create(fixture, ['secret', 'u-pw'], 'x')
  await createService(fixture, 'unusable', ['--mode', 'global', '--secret', 'u-pw'])
  await waitFor('the explanation names the folder', async () => {
    const pretty = await ok(manager, 'service', 'inspect', '--pretty', 'unusable')
    assert.match(pretty, /2 nodes: no secrets or configs \("\/var\/lib is not a tmpfs"\)/)
    return true
  })
  await waitForSpread(fixture, 'unusable', [1, 0, 0])
  for (const machine of others) await restart(machine, '--secrets-dir', '/dev/shm')
  await waitForSpread(fixture, 'unusable', [1, 1, 1])
  await removeAndWait(fixture, 'unusable')
  await ok(manager, 'secret', 'rm', 'u-pw')
}

async function survivesReboot(fixture: EngineFixture): Promise<void> {
  const [manager, machine] = fixture.machines
  await create(fixture, ['secret', 'b-pw'], 'kept')
  const flags = ['--constraint', `node.hostname==${machine.name}`, '--secret', 'b-pw']
  await createService(fixture, 'reboot', flags)
  const before = await waitForSingleTask(fixture, 'reboot')
  await fixture.cutPower(machine)
  for (const folder of foldersOf(before)) rmSync(join(folder, '..'), { recursive: true })
  await fixture.powerOn(machine)
  await waitFor('a new task has the secret', async () => {
    const after = await waitForSingleTask(fixture, 'reboot')
    return (await execInTask(after, 'cat', '/run/secrets/b-pw')) === 'kept'
  })
  await removeAndWait(fixture, 'reboot')
  await ok(manager, 'secret', 'rm', 'b-pw')
}

/** Scenarios that can run beside others. */
export const secretScenarios: readonly Scenario[] = [
  {
    name: 'secrets and configs are read-only files on a tmpfs, with their owner, mode and templates',
    needsDockerCli: true,
    run: deliversFiles,
  },
  {
    name: 'a bad owner or template fails only its task, and no error shows a secret',
    run: failsOnlyTheTask,
  },
  {
    name: 'a rotated secret rolls its users, serves a rollback, and leaves docker stack working',
    needsDockerCli: true,
    run: rotatesInStack,
  },
]

/** Scenarios that change a node. */
export const secretNodeScenarios: readonly Scenario[] = [
  {
    name: 'a secret reaches only a worker that runs its task, outlives the daemon, and is on no disk',
    run: reachesOnlyItsWorker,
  },
  {
    name: 'a node without a tmpfs takes no task with a secret',
    longReason: 'rule-tested-in-ci',
    run: explainsUnusableFolder,
  },
  { name: 'a task gets its secret again after a reboot', run: survivesReboot },
]
