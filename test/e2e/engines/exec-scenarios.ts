// `meshctl exec`, `run`, `cp` and `port-forward` against containers. The scenarios share one service.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { getPage, sendAndRead, startPortForward } from '#test/support/port-forward.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  killTask,
  removeAndWait,
  waitForSingleTask,
  waitForSpread,
  waitForStatus,
  type Scenario,
} from './scenario-context.ts'

/** Serves its task id on loopback only, from a child process, and counts bytes on the next port. */
const servers = (port: number): string[] => [
  ...['busybox', 'sh', '-c'],
  `echo $MESH_TASK >/tmp/index.html; httpd -p 127.0.0.1:${port} -h /tmp; exec nc -ll -p ${port + 1} -e wc -c`,
]

const meshctlPath = join(import.meta.dirname, '../../../bin/meshctl')
const socketOf = ({ machines }: EngineFixture): string => machines[0].daemon.socketPath
const exec = (fixture: EngineFixture, args: readonly string[], input: string | Buffer = '') =>
  meshctl(socketOf(fixture), ['exec', ...args], { input, env: { FROM_SHELL: 'b' } })

/** Waits until the last server of `servers` listens. */
const waitForServers = (fixture: EngineFixture, target: string, port: number): Promise<void> =>
  waitFor(`${target} listens`, async () =>
    (await exec(fixture, [target, 'netstat', '-ltn'])).out.includes(`:${port + 1} `),
  )

/** Checks both ports of `servers`, and that the node's API port is not reached. */
async function checkForwarding(
  fixture: EngineFixture,
  target: string,
  port: number,
): Promise<void> {
  await waitForServers(fixture, target, port)
  await using forward = await startPortForward(socketOf(fixture), target, [port, port + 1, 2377])
  const [page, counter, foreign] = forward.ports
  assert.equal(await getPage(page), (await exec(fixture, [target, 'cat', '/tmp/index.html'])).out)
  assert.equal(String(await sendAndRead(counter, Buffer.alloc(1e6))), '1000000\n')
  await assert.rejects(sendAndRead(foreign, ''))
  assert.match(forward.output(), /the task does not listen on port 2377/)
}

const onNetwork = (network: string): Scenario => ({
  name: `port-forward reaches only the task on the network ${network}`,
  only: 'docker',
  async run(fixture) {
    const [first] = fixture.machines
    const isCreated = network === 'forward-internal'
    if (isCreated) await ok(first, 'network', 'create', '--internal', network)
    const flags = ['--network', network, '--constraint', 'node.hostname==n2']
    await createService(fixture, 'forwarded', flags, servers(18_470))
    await checkForwarding(fixture, 'forwarded', 18_470)
    await removeAndWait(fixture, 'forwarded')
    if (isCreated) await ok(first, 'network', 'rm', network)
  },
})

/** Runs an interactive shell from a real terminal, which `script` provides. */
async function checkTerminal(fixture: EngineFixture, target: string): Promise<void> {
  const ttyFile = join(fixture.dir, 'exec-tty')
  const command = `${meshctlPath} -H unix://${socketOf(fixture)} exec -it ${target} sh`
  const line = `tty >${ttyFile}; stty rows 31 cols 101; before=$(stty -g); ${command}; echo code=$?; [ $before = $(stty -g) ] && echo restored`
  const script = spawn('script', ['-qec', line, '/dev/null'])
  using scope = new DisposableStack()
  scope.defer(() => script.kill())
  const exited = once(script, 'close')
  let screen = ''
  script.stdin.on('error', () => {})
  script.stdout.on('data', (chunk) => (screen += String(chunk)))
  /** Types `keys` until the screen matches, because a shell drops keys that come with a signal. */
  const expect = (pattern: RegExp, keys = ''): Promise<void> =>
    waitFor(`the terminal shows ${pattern}`, () => {
      if (!pattern.test(screen)) script.stdin.write(keys)
      assert.match(screen, pattern)
      return true
    })
  await expect(/# /)
  await expect(/31 101\r\n/, 'stty size\r')
  await runProgram('stty', [
    '-F',
    readFileSync(ttyFile, 'utf8').trim(),
    'rows',
    '42',
    'cols',
    '120',
  ])
  await expect(/42 120\r\n/, 'stty size\r')
  script.stdin.write('sh -c "echo sleep$((1+1)); exec sleep 1000"\r')
  await expect(/sleep2/)
  // In raw mode, Ctrl-C reaches the remote program and does not end meshctl.
  await expect(/sleep2[^]*# /, '\x03')
  await expect(/code=\d/, 'exit 9\r')
  await exited
  assert.match(screen, /code=9[^]*restored/)
}

export const execScenarios: readonly Scenario[] = [
  {
    name: 'exec runs a command in a task on any node and engine',
    only: 'docker',
    async run(fixture) {
      await createService(fixture, 'shell', ['--mode', 'global'], servers(80))
      await waitForSpread(fixture, 'shell', [1, 1, 1])
      const data = randomBytes(2e6)
      for (const { name } of fixture.machines) {
        const target = `shell.${name}`
        const flags = ['-i', '-e', 'A=a', '-e', 'FROM_SHELL', '-u', '7', '-w', '/tmp', target]
        const script = 'cat; echo $A $FROM_SHELL $(id -u) $PWD >&2; exit 42'
        const { code, out, err } = await exec(fixture, [...flags, 'sh', '-c', script], data)
        assert.equal(err, 'a b 7 /tmp\n')
        assert.equal(code, 42)
        assert.ok(data.equals(Buffer.from(out, 'latin1')))
        assert.equal((await exec(fixture, [target, 'missing'])).code, 127)
        assert.equal((await exec(fixture, [target, '/tmp'])).code, 126)
        const unread = await exec(fixture, ['-i', target, 'echo', 'last'], data)
        assert.deepEqual(unread, { code: 0, out: 'last\n', err: '' })
      }
    },
  },
  {
    name: 'exec gives a terminal that follows a resize, and restores the local one',
    only: 'docker',
    run: (fixture) => checkTerminal(fixture, 'shell.n2'),
  },
  {
    name: 'exec gives a terminal on the other engines too',
    only: 'docker',
    longReason: 'variant-in-ci',
    async run(fixture) {
      for (const target of ['shell.n1', 'shell.n3']) await checkTerminal(fixture, target)
    },
  },
  {
    name: 'a command ends when its client is killed',
    only: 'docker',
    async run(fixture) {
      const args = ['-H', `unix://${socketOf(fixture)}`, 'exec', 'shell.n2', 'sleep', '4321']
      const client = spawn(meshctlPath, args, { stdio: 'ignore' })
      const isListed = async () => (await exec(fixture, ['shell.n2', 'ps'])).out.includes('4321')
      await waitFor('the command runs', isListed).finally(() => client.kill('SIGKILL'))
      await waitFor('the command has ended', async () => !(await isListed()))
    },
  },
  {
    name: 'port-forward reaches unpublished ports, also on the loopback of the container',
    only: 'docker',
    async run(fixture) {
      for (const target of ['shell.n1', 'shell.n2']) await checkForwarding(fixture, target, 80)
      await removeAndWait(fixture, 'shell')
    },
  },
  onNetwork('host'),
  { ...onNetwork('none'), longReason: 'variant-in-ci' },
  { ...onNetwork('forward-internal'), longReason: 'variant-in-ci' },
  {
    name: 'port-forward follows a replaced container',
    only: 'docker',
    longReason: 'variant-in-ci',
    async run(fixture) {
      await createService(fixture, 'replaced', ['--restart-delay', '1s'], servers(80))
      await waitForServers(fixture, 'replaced', 80)
      const old = await waitForSingleTask(fixture, 'replaced')
      await using forward = await startPortForward(socketOf(fixture), 'replaced.1', [80])
      assert.equal(await getPage(forward.ports[0]), `${old.task.ID}\n`)
      await killTask(old)
      await waitFor('the successor responds', async () => {
        const page = await getPage(forward.ports[0])
        return page === `${(await waitForSingleTask(fixture, 'replaced')).task.ID}\n`
      })
      await removeAndWait(fixture, 'replaced')
    },
  },
  {
    name: 'cp keeps modes and links to links, and refuses a tmpfs',
    only: 'docker',
    async run(fixture) {
      const [first] = fixture.machines
      const mount = ['--mount', 'type=tmpfs,target=/memory']
      await createService(fixture, 'copied', mount, ['busybox', 'httpd', '-f'])
      await waitForSingleTask(fixture, 'copied')
      const script =
        'mkdir -m 2775 /lib2; cd /lib2; echo text >a; chmod 666 a; ln -s a b; ln -s b c'
      await ok(first, 'exec', 'copied', 'sh', '-c', script)

      const folder = join(fixture.dir, 'lib2')
      await ok(first, 'cp', 'copied:/lib2', folder)
      const modes = [folder, join(folder, 'c')].map((path) => statSync(path).mode & 0o7777)
      assert.deepEqual(modes, [0o2775, 0o666])
      await ok(first, 'cp', folder, 'copied:/tmp')

      for (const path of ['copied:/memory', 'copied:/dev/shm']) {
        const { code, err } = await meshctl(socketOf(fixture), ['cp', folder, path])
        assert.equal(code, 1)
        assert.match(err, /tmpfs.*meshctl exec -i.* with tar/)
      }
      await removeAndWait(fixture, 'copied')
    },
  },
  {
    name: "run, cp and the log of the first crash reach a worker's service that keeps crashing",
    only: 'docker',
    async run(fixture) {
      const [first] = fixture.machines
      const call = (args: string[], input = '') => meshctl(socketOf(fixture), args, { input })
      const flags = ['--constraint', 'node.hostname==n2', '-e', 'A=one', '--restart-delay', '1h']
      const mount = ['--mount', 'source=crashing-data,target=/data']
      const crash = ['busybox', 'sh', '-c', 'echo saved >/data/file; echo the cause; exit 1']
      await createService(fixture, 'crashing', [...flags, ...mount], crash)
      await waitForStatus(fixture, 'crashing', /^failed/)

      const script = 'echo $A $MESH_SERVICE; cat - /data/file; touch /data/new || exit 7'
      const beside = await call(['run', 'crashing', 'sh', '-c', script], 'input\n')
      assert.deepEqual([beside.code, beside.out], [7, 'one crashing\ninput\nsaved\n'])
      assert.equal((await call(['run', 'crashing', 'no-such-program'])).code, 127)

      await ok(first, 'service', 'stop', 'crashing')
      assert.match(
        await ok(first, 'service', 'logs', 'crashing'),
        /crashing\.1\.\w+@n2 +\| the cause/,
      )
      assert.equal((await call(['run', 'crashing', 'sh', '-c', script])).code, 0)

      const folder = join(fixture.dir, 'copied')
      mkdirSync(folder)
      writeFileSync(join(folder, 'script'), 'text', { mode: 0o750 })
      await ok(first, 'cp', folder, 'crashing:/data')
      await ok(first, 'cp', 'crashing:/data/.', folder)
      assert.equal(readFileSync(join(folder, 'file'), 'utf8'), 'saved\n')
      assert.equal(statSync(join(folder, 'copied/script')).mode & 0o777, 0o750)
      assert.equal((await call(['cp', folder, 'crashing:/tmp'])).code, 4)
      await removeAndWait(fixture, 'crashing')
      await waitFor(
        'the volume is removed',
        async () => (await call(['volume', 'rm', '--force', 'crashing-data'])).code === 0,
      )
    },
  },
]
