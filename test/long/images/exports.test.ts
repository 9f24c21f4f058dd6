// The two ways in which `image push` gets layers out of real engines, and what `--build` ships.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import which from 'which'
import { productRoot } from '#platform/runtime/paths.ts'
import { DaemonCluster, runProgram, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { BuildMachine } from '#test/support/images/build-machine.ts'
import { inRunnerNetwork } from '#test/support/namespaces.ts'

const baseMegabytes = 18

/** Records the verb of each call of `docker`. After the verb `PAUSE_AFTER`, it waits for a signal. */
const recorder = (): string => `#!/bin/sh
echo "$2" >>"$TMPDIR/calls"
[ "$2" = "$PAUSE_AFTER" ] || exec ${which.sync('docker')} "$@"
${which.sync('docker')} "$@"
exec sleep 600
`

interface PushOptions {
  /** Whether meshctl runs outside the engine's network namespace. */
  readonly isElsewhere?: boolean
  readonly pauseAfter?: string
  readonly image?: string
  /** Whether nothing reads meshctl's output, as after `head` has ended. */
  readonly isOutputClosed?: boolean
}

/** Starts `image push app` in a process group of its own, as a shell does. */
function startPush({ dir, engine }: BuildMachine, daemon: Daemon, options: PushOptions = {}) {
  const folder = join(dir, 'client')
  mkdirSync(folder, { recursive: true })
  writeFileSync(join(folder, 'docker'), recorder(), { mode: 0o755 })
  writeFileSync(join(folder, 'calls'), '')
  const env = {
    PATH: `${folder}:${process.env['PATH']}`,
    TMPDIR: folder,
    DOCKER_HOST: `unix://${engine.socket}`,
    MESH_HOST: `unix://${daemon.socketPath}`,
    PAUSE_AFTER: options.pauseAfter,
  }

  const prefix = options.isElsewhere ? [] : engine.host.prefix
  const meshctl = join(dirname(daemon.program), 'meshctl')
  const args = [...prefix, meshctl, 'image', 'push', options.image ?? 'app']
  const child = spawn('env', args, { env, detached: true })
  if (options.isOutputClosed) child.stdout.destroy()
  const output = options.isOutputClosed ? '' : text(child.stdout)
  return {
    ended: Promise.all([once(child, 'exit'), output, text(child.stderr)]),
    pressCtrlC: () => process.kill(-Number(child.pid), 'SIGINT'),
    repeatSignal: () => child.kill('SIGINT'),
    calls: () => readFileSync(join(folder, 'calls'), 'utf8').trim().replaceAll('\n', ' '),
    hasFiles: () => globSync(join(folder, 'meshctl-push-*/*')).length > 0,
  }
}

async function assertNothingLeft({ dir, engine }: BuildMachine): Promise<void> {
  const format = '{{.RepoTags}} {{.RepoDigests}}'
  const names = await engine.docker('image', 'inspect', '--format', format, 'app')
  assert.match(names, /^\[app:latest\] \[(app@\S+)?\]$/)
  assert.deepEqual(globSync(join(dir, 'client/meshctl-push-*')), [])
}

/** Pushes `app`, and returns its digest and the verbs with which `docker` was called. */
async function push(machine: BuildMachine, daemon: Daemon, options?: PushOptions) {
  const { ended, calls } = startPush(machine, daemon, options)
  const [[code], out, err] = await ended
  assert.deepEqual([code, err], [0, ''])
  await assertNothingLeft(machine)
  return { calls: calls(), digest: /pushed, (\S+)/.exec(out)?.[1] ?? assert.fail(out) }
}

async function findBuildx(): Promise<string> {
  const command = inRunnerNetwork(join(productRoot, 'test/support/docker/unpack-buildx.sh'))
  const { stdout, stderr } = await runProgram('env', command, { timeoutMs: 300_000 })
  assert.ok(existsSync(stdout.trim()), stderr)
  return stdout.trim()
}

interface Builder {
  /** The commands that stand for `docker`, and for `docker build`. */
  readonly docker: string
  readonly build: string
  /** Whether `web` gets its files from the image of another service. */
  readonly hasBase: boolean
}

/**
 * Deploys the same files twice. In the second deploy, another build takes the images' names after each
 * build. That must change neither what the cluster gets, nor leave a tag.
 */
async function assertShipsOwnBuild(machine: BuildMachine, daemon: Daemon, builder: Builder) {
  const folder = join(machine.dir, 'stack')
  const write = (name: string, content: string) =>
    writeFileSync(join(folder, name), content, { mode: 0o755 })
  mkdirSync(join(folder, 'bin'), { recursive: true })
  write('Dockerfile', 'FROM busybox\nCOPY Dockerfile /own\n')
  write('Dockerfile.web', `FROM ${builder.hasBase ? 'lib' : 'busybox'}\nCOPY Dockerfile /web\n`)
  write('Dockerfile.other', 'FROM busybox\nCOPY Dockerfile.other /other\n')
  const contexts = builder.hasBase ? ', additional_contexts: {lib: "service:lib"}' : ''
  write(
    'compose.yaml',
    `services:
      web: {image: shop/web, build: {dockerfile: Dockerfile.web${contexts}}, deploy: {replicas: 0}}
      lib: {image: shop/lib, build: ., deploy: {replicas: 0}}`,
  )

  const deploy = (afterBuild: string): Promise<string> => {
    const script = [
      '#!/bin/sh',
      `PATH='${process.env['PATH']}'`,
      `[ "$1" = build ] || exec ${builder.docker} "$@"`,
      `shift; ${builder.build} "$@" && ${afterBuild}`,
    ]
    write('bin/docker', script.join('\n'))
    return machine.run(
      'env',
      `PATH=${folder}/bin:${process.env['PATH']}`,
      `MESH_HOST=unix://${daemon.socketPath}`,
      join(dirname(daemon.program), 'meshctl'),
      ...['stack', 'deploy', '--build', '-dc', join(folder, 'compose.yaml'), 'shop'],
    )
  }
  await deploy('true')
  const other = `${builder.build} -t shop/web -t shop/lib -f ${folder}/Dockerfile.other ${folder}`
  assert.match(await deploy(other), /^no changes$/m)
  assert.doesNotMatch(await machine.run(...builder.docker.split(' '), 'images'), /meshctl/)
}

test('--build works with Podman as docker', async () => {
  await using machine = new BuildMachine('system')
  await using cluster = new DaemonCluster()
  const [daemon] = await Promise.all([cluster.startNode('manager'), machine.start()])
  const storage = `--root ${machine.dir}/podman --runroot ${machine.dir}/run --storage-driver vfs`
  const docker = `podman ${storage} --cgroup-manager cgroupfs --events-backend none`
  await machine.run('sh', '-c', `docker save busybox | ${docker} load`)
  await assertShipsOwnBuild(machine, daemon, { docker, build: `${docker} build`, hasBase: true })
})

const onePush = 'inspect tag push rm'
const twoPushes = 'inspect tag push push rm'

for (const kind of ['system', 'current', 'current-containerd'] as const) {
  test(`image push from the engine ${kind}`, async (t) => {
    await using machine = new BuildMachine(kind)
    await using cluster = new DaemonCluster()
    await using otherCluster = new DaemonCluster()
    const [daemon, other, buildx] = await Promise.all([
      cluster.startNode('manager'),
      otherCluster.startNode('manager'),
      findBuildx(),
      machine.start(),
    ])
    const isClassic = kind !== 'current-containerd'
    const usualCalls = isClassic ? onePush : twoPushes
    const change = (command?: string[]) => machine.build('app', machine.base, 1, command)
    const callsOfPush = async (to = daemon) => (await push(machine, to)).calls

    async function assertBothWaysAgree(): Promise<void> {
      const { calls, digest } = await push(machine, daemon)
      assert.equal(calls, usualCalls)
      const saved = await push(machine, other, { isElsewhere: true })
      assert.deepEqual(saved, { calls: 'inspect tag push save rm', digest })
    }

    await t.test('saves an image of which the cluster has nothing', async () => {
      await machine.build(machine.base, 'busybox', baseMegabytes)
      await change()
      assert.equal(await callsOfPush(), 'inspect save')
      assert.equal(await callsOfPush(other), 'inspect save')
    })

    await t.test('lets an engine that is kept compress the base once', async () => {
      await change()
      assert.equal(await callsOfPush(), isClassic ? 'inspect tag push ls rm' : twoPushes)
    })

    await t.test('gives the same digest if the engine cannot reach the endpoint', async () => {
      await change()
      await assertBothWaysAgree()
    })

    await t.test('gets a layer that the engine has pushed before', async () => {
      await change()
      const { digest } = await push(machine, daemon)
      assert.deepEqual(await push(machine, other), { calls: twoPushes, digest })
    })

    const zstd = '--output=type=image,compression=zstd,oci-mediatypes=true'
    const variants = ['--provenance=true', '--platform=linux/arm64,linux/amd64', zstd]
    for (const flag of isClassic ? ['--load'] : variants) {
      await t.test(`exports an image of BuildKit with ${flag}`, async () => {
        await change([buildx, 'build', flag])
        await assertBothWaysAgree()
      })
    }

    await t.test('--build ships its own build while another deploy takes the names', async () => {
      // Docker 20.10 has no additional contexts. Without attestations, buildx writes a wrong id.
      const build = kind === 'system' ? 'docker build' : `${buildx} build --provenance=false`
      await assertShipsOwnBuild(machine, daemon, {
        docker: 'docker',
        build,
        hasBase: kind !== 'system',
      })
    })

    await t.test('leaves nothing after Ctrl-C, while it tags or while files arrive', async () => {
      await change()
      for (const moment of ['tag', 'files']) {
        const { ended, calls, hasFiles, pressCtrlC, repeatSignal } = startPush(machine, daemon, {
          pauseAfter: 'push',
        })
        await waitFor(moment, () => (moment === 'tag' ? calls().includes('tag') : hasFiles()))
        // A wrapper such as `npm run` repeats the signal.
        pressCtrlC()
        const repeats = setInterval(repeatSignal, 5)
        const [[, signal], , err] = await ended.finally(() => clearInterval(repeats))
        assert.deepEqual([signal, err], ['SIGINT', ''])
        await assertNothingLeft(machine)
      }
    })

    await t.test('finishes, and leaves nothing, if its output is closed', async () => {
      await change()
      const [[code], , err] = await startPush(machine, daemon, { isOutputClosed: true }).ended
      assert.deepEqual([code, err], [0, ''])
      await assertNothingLeft(machine)
      assert.match((await startPush(machine, daemon).ended)[1], /: unchanged, /)
    })

    await t.test('keeps an image that has no name', async () => {
      await change()
      const image = await machine.engine.docker('image', 'ls', '--quiet', 'app')
      await machine.run('docker', 'tag', machine.base, 'app')
      assert.equal((await startPush(machine, daemon, { image }).ended)[2], '')
      await machine.run('docker', 'image', 'inspect', image)
    })

    const archive = join(machine.dir, 'base.tar')
    await machine.run('docker', 'save', '-o', archive, machine.base)
    await machine.run('docker', 'push', machine.base)

    await t.test('skips a base that a new engine has pulled', async () => {
      await machine.renewEngine()
      await change()
      assert.equal(await callsOfPush(), usualCalls)
    })

    await t.test('does not let a new engine compress a base that it has loaded', async () => {
      await machine.renewEngine()
      await machine.run('docker', 'load', '-i', archive)
      await change()
      assert.equal(await callsOfPush(), isClassic ? 'inspect tag push ls save rm' : twoPushes)
    })
  })
}
