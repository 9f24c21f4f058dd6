// A stack with a secret as a variable and a route under `labels`, as its task and a reader see it on real engines.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { runProgram } from '#test/support/daemon.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'

const stackFile = (command: string): string => `
services:
  web:
    image: busybox
    command: [sh, -c, '${command}', canary-of-a-command]
    stop_signal: KILL
    environment: { PLAIN: canary-of-a-variable, DB_PASSWORD: '{{secret "pw"}}' }
    secrets: [pw]
    labels: { mesh.route: 'shop.test:80', widget.key: canary-of-a-label }
    deploy: { placement: { constraints: [node.hostname==n2] } }
secrets:
  pw: { external: true }
`

test('passwords on real engines', async (t) => {
  await using fixture = await EngineFixture.ofEngines(['current', 'system', 'system'])
  const [n1, n2] = fixture.machines
  const file = (name: string, text: string): string => {
    writeFileSync(join(fixture.dir, name), text)
    return join(fixture.dir, name)
  }
  const deploy = (command: string) =>
    n1.daemon.meshctl(
      'stack',
      'deploy',
      '--resolve-image=never',
      '-c',
      file('stack.yaml', stackFile(command)),
      'shop',
    )
  const variableIn = (verb: string): Promise<string> =>
    ok(n1, verb, 'shop_web', 'sh', '-c', 'echo "<$DB_PASSWORD>"')

  await ok(n1, 'node', 'demote', 'n2')
  await ok(n1, 'edge', 'enable')
  await ok(n1, 'secret', 'create', 'pw', file('pw', 'canary-of-a-secret\n'))
  const server = 'mkdir /w; echo hello >/w/index.html; exec httpd -f -h /w'

  await t.test(
    "a worker's task gets the secret, also after a rotation, and its route is served",
    async () => {
      await outputOf(deploy(server))
      assert.match(await ok(n1, 'route', 'ls'), /shop\.test.*shop_web:80/)
      assert.match(await variableIn('exec'), /^<canary-of-a-secret>$/m)
      await ok(n1, 'secret', 'rotate', 'pw', file('pw', 'canary-of-a-rotation'))
      assert.match(await variableIn('exec'), /^<canary-of-a-rotation>$/m)
      assert.match(await variableIn('run'), /^<canary-of-a-rotation>$/m)
      assert.doesNotMatch(
        await ok(n1, 'service', 'inspect', 'shop_web'),
        /canary-of-a-(?:secret|rotation)/,
      )
    },
  )

  await t.test("a failed deploy's output masks the secret", async () => {
    const { code, stdout, stderr } = await deploy('echo "cannot log in with $$DB_PASSWORD"; exit 1')
    assert.notEqual(code, 0)
    assert.match(stdout + stderr, /cannot log in with \$\{secret pw\}/)
    assert.doesNotMatch(
      stdout + stderr + (await ok(n1, 'service', 'ps', '--no-trunc', 'shop_web')),
      /canary/,
    )
  })

  await t.test("run without a command runs the service's own", async () => {
    const flags = ['--no-resolve-image', '--name=migrate', '--replicas=0']
    await ok(n1, 'service', 'create', '-d', ...flags, 'busybox', 'echo', 'migrated')
    assert.match(await ok(n1, 'run', 'migrate'), /^migrated$/m)
    const { code, stderr } = await n1.daemon.meshctl('run', 'shop_tool')
    assert.match(`${code} ${stderr}`, /^3 .*not found[^]*--profile/)
  })

  await t.test("a reader's docker CLI shows names, and no value", async () => {
    await ok(n1, 'node', 'promote', 'n2')
    await ok(n1, 'user', 'add', 'monitor', '--role=reader', '-o', join(fixture.dir, 'monitor'))
    const [program, ...prefix] = [...fixture.outside.prefix, 'docker']
    file('Dockerfile', 'FROM busybox\nARG TOKEN\nENV COPY=$TOKEN\nRUN true\n')

    for (const { daemon, engine } of [n1, n2]) {
      const build = [
        'build',
        '--network=none',
        '--build-arg=TOKEN=canary of a build',
        '-t',
        'built',
      ]
      const context = join(fixture.dir, 'context')
      await outputOf(
        runProgram('install', ['-D', join(fixture.dir, 'Dockerfile'), join(context, 'Dockerfile')]),
      )
      await engine?.docker(...build, context)
      await engine?.docker(
        'volume',
        'create',
        '-o',
        'type=cifs',
        '-o',
        'device=//nas/a',
        '-o',
        'o=password=canary',
        'share',
      )
      await engine?.docker(
        'run',
        '--name=alone',
        '--network=none',
        '-l',
        'key=canary',
        'built',
        'echo',
        'canary',
      )

      const DOCKER_HOST = `tcp://${daemon.address}:2377`
      const env = {
        DOCKER_HOST,
        DOCKER_TLS_VERIFY: '1',
        DOCKER_CERT_PATH: join(fixture.dir, 'monitor'),
      }
      const read = (line: string) =>
        outputOf(runProgram(program, [...prefix, ...line.split(' ')], { env }))
      await eventually(() => read('node ls'), 60_000, 500)
      const tasks = (await read('service ps -q shop_web')).trim().replaceAll('\n', ' ')
      const containers = (await read('ps -aq')).trim().replaceAll('\n', ' ')
      for (const [line, name] of [
        ['service inspect shop_web', /PLAIN=\[hidden]/],
        ['service inspect --pretty shop_web', /PLAIN=\[hidden]/],
        [`inspect --type=task ${tasks}`, /PLAIN=\[hidden]/],
        [`container inspect ${containers}`, /COPY=\[hidden]/],
        ['ps -a --no-trunc --format={{.Command}}{{.Labels}}', /key=\[hidden]/],
        ['image inspect built', /COPY=\[hidden]/],
        ['history --no-trunc built', /ARG TOKEN/],
        ['volume inspect share', /"o": "\[hidden]"/],
        ['system df -v', /alone/],
        ['events --since=1h --until=1ms', /key=\[hidden]/],
      ] as const) {
        await eventually(async () => assert.match(await read(line), name))
        assert.doesNotMatch(await read(line), /canary/, line)
      }
    }
  })
})
