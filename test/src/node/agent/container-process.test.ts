import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdir, mkdtempDisposable, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseDockerdSettings } from '#node/containers/dockerd-settings.ts'
import { findContainerProcess, sharesPidsWithEngine } from '#node/agent/container-process.ts'
import { startAgent } from './agent-fixture.ts'

test('while the engine is unreachable, only a task whose process ended stops serving', async () => {
  const fixture = await startAgent()
  const { engine, clock } = fixture
  await fixture.assign('t1')
  await fixture.assign('t2')
  const status = () =>
    ['t1', 't2'].map((id) => fixture.task(id)).map((it) => `${it?.state} ${it?.serving} ${it?.pid}`)
  engine.isUp = false
  await clock.run(6000)
  assert.deepEqual(status(), ['running true 7', 'running true 7'])

  fixture.exited.add('c1')
  await clock.run(1000)
  assert.deepEqual(status(), ['running false 0', 'running true 7'])

  engine.exit('c1', 3)
  engine.isUp = true
  await clock.run(10_000)
  assert.deepEqual(status(), ['failed false 0', 'running true 7'])
  assert.equal(fixture.task('t1')?.exitCode, 3)
})

test('a process is identified by its cgroup and its start time', async () => {
  await using proc = await mkdtempDisposable(join(tmpdir(), 'proc-'))
  const dir = join(proc.path, '7')
  const writeStat = (state: string, threads: number, startTime: number) =>
    writeFile(
      join(dir, 'stat'),
      `7 (a) b) ${state} ${'0 '.repeat(16)}${threads} 0 ${startTime} 0\n`,
    )
  await mkdir(dir)
  await writeStat('S', 1, 500)
  await writeFile(join(dir, 'cgroup'), '0::/system.slice/docker-abc123.scope\n')
  const find = (pid: number, id: string, sharesPids: boolean) =>
    findContainerProcess(pid, id, async () => sharesPids, proc.path)
  assert.equal(await find(7, 'def456', false), null, 'another pid namespace')
  assert.equal(await find(7, 'def456', true), null, 'a runtime with cgroups of its own')
  assert.equal(await find(8, 'abc123', false), null, 'not visible')
  assert.equal((await find(8, 'abc123', true))?.hasExited(), true, 'it had ended before')

  const found = await find(7, 'abc123', false)
  assert.equal(found?.hasExited(), false)
  await writeStat('Z', 2, 500)
  assert.equal(found?.hasExited(), false, 'another thread still runs')
  await writeStat('Z', 1, 500)
  assert.equal(found?.hasExited(), true, 'a zombie')
  await writeStat('S', 1, 900)
  assert.equal(found?.hasExited(), true, 'the pid was reused')
  await rm(dir, { recursive: true })
  assert.equal(found?.hasExited(), true)
})

test('a task whose process is gone fails, although a healthy engine reports it as running', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  await fixture.assign('t2')
  fixture.exited.add('c1')
  await fixture.clock.run(6000)
  assert.partialDeepStrictEqual(fixture.task('t1'), { state: 'running', serving: false })
  await fixture.clock.run(10_000)
  assert.deepEqual([fixture.task('t1')?.state, fixture.task('t2')?.state], ['failed', 'running'])
  assert.match(fixture.task('t1')?.err ?? '', /has not reported the exit/)
  assert.deepEqual(
    fixture.engine.calls.flatMap((call) => /^stop (\w+)/.exec(call)?.[1] ?? []),
    ['c1'],
  )
})

test('an exit that the engine reports a few seconds late keeps its code', async () => {
  const fixture = await startAgent()
  await fixture.assign('t1')
  fixture.exited.add('c1')
  await fixture.clock.run(9000)
  fixture.engine.exit('c1', 0)
  await fixture.clock.run(20_000)
  assert.equal(fixture.task('t1')?.state, 'complete')
})

test('the pids of an engine behind a proxy are not trusted, although a dockerd runs beside it', async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'proxy-'))
  const path = join(dir.path, 'docker.sock')
  await using proxy = createServer((socket) => socket.destroy())
  await once(proxy.listen(path), 'listening')
  const dockerd = { read: async () => parseDockerdSettings([], '') }
  assert.equal(await sharesPidsWithEngine(path, dockerd), false)
})
