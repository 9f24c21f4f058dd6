import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import { printProject } from '#clients/compose/project.ts'
import { serviceFields } from '#clients/compose/schema/compose-file.ts'
import type { Shape } from '#clients/compose/schema/shape.ts'
import { assertMessages, load, serviceOf, specOf, withService } from './fixture.ts'

const read = (keys: string, topLevel = '') =>
  load(withService(keys, topLevel), { env: { HOME: '/home', M: '0440' } })

describe('YAML', () => {
  const scalars = {
    '0440': '288',
    '010': '8',
    '0o440': '288',
    '1_000': '1000',
    '22:22': '22:22',
    yes: 'yes',
    on: 'on',
    '9007199254740993': '9007199254740993',
    '2024-01-01': '2024-01-01',
    '1.10': '1.1',
    '1.0': '1',
    '0022': '18',
    '089': '89',
    '0x10': '16',
    '1e3': '1000',
    '1e6': '1e+06',
    true: 'true',
    '1.2.3': '1.2.3',
  }
  for (const [source, text] of Object.entries(scalars)) {
    test(`the variable ${source} is ${text}`, () => {
      const loaded = read(`environment:\n  n: ${source}`)
      assert.deepEqual(serviceOf(loaded)['environment'], { n: text })
      assertMessages(loaded.warnings(), ...(source === text ? [] : [/^1\.yml:5: .*add quotes/]))
    })
  }

  test('takes yes for a flag and a number for cpus, but no number for a string', () => {
    const { read_only, cpus } = serviceOf(read('read_only: yes\ncpus: 0.5'))
    assert.deepEqual([read_only, cpus], [true, 0.5])
    assertMessages(
      read('user: 1000\ncommand: [sleep, 10]\nimgae: x\nreplicas: 2').errors(),
      /^1\.yml:4: services\.a\.user: .*"1000" in quotes/,
      /^1\.yml:5: services\.a\.command\[1\]: /,
      /^1\.yml:6: services\.a\.imgae: unknown key; did you mean image\?/,
      /^1\.yml:7: services\.a\.replicas: unknown key; did you mean deploy\.replicas\?/,
    )
  })

  test('an anchor can be used any number of times, and the first merged mapping wins', () => {
    const services = Array.from({ length: 200 }, (_, at) => `  s${at}: {<<: [*a, *b], user: own}`)
    const loaded = load(
      `version: "3.8"\nx-a: &a {image: a, user: a, cpu_shares: 2}\nx-b: &b {image: b}\nservices:\n${services.join('\n')}`,
    )
    const { image, user } = loaded.printed()['services']?.['s199'] ?? {}
    assert.deepEqual([image, user], ['a', 'own'])
    assertMessages(loaded.warnings(), /^1\.yml:2: .*cpu_shares: ignored/)
  })

  test('an alias means the last anchor of its name above it, also inside another alias', () => {
    const anchors = 'x-1: &user one\nx-2: &base {image: a, user: *user}\nx-3: &user two'
    const services = '  a: *base\n  b: {image: b, user: *user}'
    const { a, b } = load(`${anchors}\nservices:\n${services}`).printed()['services'] ?? {}
    assert.deepEqual([a?.['user'], b?.['user']], ['one', 'two'])
  })

  test('rejects two merge keys, an anchor that contains itself, and broken syntax', () => {
    assertMessages(
      read('<<: {}\n<<: {}').errors(),
      /^1\.yml:5: invalid YAML: this key is already set/,
    )
    assertMessages(read('x-a: &a [*a]').errors(), /nested more than 64 levels deep/)
    assertMessages(read('user: *gone').errors(), /^1\.yml:4: .*&gone is not defined/)
    assertMessages(read('dns: [a\nuser: b').errors(), /^1\.yml:5: invalid YAML/)
    assertMessages(load('').errors(), /^1\.yml: no services/)
  })

  test('bounds what anchors and variables expand to', () => {
    const uses = Array.from({ length: 400 }, () => '*a').join()
    assertMessages(
      read(`x-a: &a ${'x'.repeat(100_000)}\nx-b: [${uses}]`).errors(),
      /more than 32 MiB/,
    )
    const others = { e: `A=x\n${'export A=$A$A\n'.repeat(40)}` }
    assertMessages(
      load(withService('env_file: e'), { others }).errors(),
      /^e:23: A: .*larger than 2 MiB/,
    )
  })

  test('accepts any indentation inside brackets and quotes, as Go does', () => {
    const { command, user, hostname } = serviceOf(
      read('command: [\n"a",\n"b"\n]\nuser: "x\ny\nz"#c\nhostname: h'),
    )
    assert.deepEqual([command, user, hostname], [['a', 'b'], 'x y z', 'h'])
  })

  test('a damaged file gives diagnostics and never an exception', async () => {
    const file = readFileSync(
      join(import.meta.dirname, '../../../../docs/examples/notes/compose.yaml'),
      'utf8',
    )
    const others = { 'db_password.txt': 'x', 'nginx.conf': 'x', 'app.pl': 'x', 'schema.sql': 'x' }
    const values = [...file.matchAll(/(?<=: |- ).+$/gm)]
    const junk = fc.constantFrom(
      '[]',
      '{}',
      '[[]]',
      '[{}]',
      '~',
      '[~]',
      '-1',
      '""',
      '${',
      '!reset',
      '!override 1',
      '__proto__',
      '{__proto__: 1}',
      '*x',
    )
    await fc.assert(
      fc.property(fc.constantFrom(...values), junk, ({ index, 0: old }, text) => {
        const loaded = load(file.slice(0, index) + text + file.slice(index + old.length), {
          others,
        })
        assert.equal(loaded.convert() === null, loaded.errors().length > 0)
        for (const error of loaded.errors()) assert.match(error, /^1\.yml:\d+: /)
      }),
      { numRuns: 150 },
    )
  })
})

const portsOf = (port: string) =>
  specOf(read(`ports: ["${port}"]`)).EndpointSpec?.Ports?.map(
    (each) => `${each.PublishedPort}:${each.TargetPort}/${each.Protocol}`,
  )

describe('ports', () => {
  test('ranges', () => {
    assert.deepEqual(portsOf('8000-8001:80-81/udp'), ['8000:80/udp', '8001:81/udp'])
    assert.deepEqual(portsOf('8000-8002:80'), ['8000:80/tcp', '8001:80/tcp', '8002:80/tcp'])
    assert.deepEqual(serviceOf(read('ports: [8000-8002:80]'))['ports'], [
      { mode: 'ingress', protocol: 'tcp', published: '8000-8002', target: 80 },
    ])
    for (const port of ['8000-8002:80-81', '70000:80', 'x', 'host:1:2', '80/icmp']) {
      assertMessages(read(`ports: ["${port}"]`).errors(), /^1\.yml:4: services\.a\.ports\[0\]: /)
    }
  })

  test('a host address is never widened', () => {
    for (const [port, address] of [
      ['127.0.0.1:8080:80', '127.0.0.1'],
      ['[::1]:8080:80', '::1'],
      ['::1:8080:80', '::1'],
    ]) {
      assert.equal(specOf(read(`ports: ["${port}"]`)).Labels?.['mesh.ingress.8080.listen'], address)
    }
    const dynamic = read('ports: ["127.0.0.1::80"]')
    assert.equal(dynamic.convert(), null)
    assertMessages(dynamic.errors(), /^1\.yml:4: .*needs a published port/)
  })
})

describe('commands', () => {
  // The string, its words, and whether Compose reads it differently.
  const cases: [string, string[], boolean?][] = [
    ['a && b', ['a', '&&', 'b'], true],
    ['a > f; b 2>&1', ['a', '>', 'f;', 'b', '2>&1'], true],
    ['--u=h?a=1&b=2 --next', ['--u=h?a=1&b=2', '--next'], true],
    ['--rule=Host(x)', ['--rule=Host(x)']],
    ['a#b # c\nd', ['a#b', 'd'], true],
    [String.raw`a x\ny "x\ny"`, ['a', 'xny', 'xny'], true],
    [
      String.raw`a x\ y "" "\d+" 'x\ny' "a && b"`,
      ['a', 'x y', '', 'd+', String.raw`x\ny`, 'a && b'],
    ],
  ]
  for (const [text, words, isDifferent] of cases) {
    test(JSON.stringify(text), () => {
      const loaded = read(`command: ${JSON.stringify(text)}`)
      assert.deepEqual(serviceOf(loaded)['command'], words)
      assert.equal(loaded.warnings().length, isDifferent ? 1 : 0)
    })
  }

  test('an open quote is an error, and a health check is a shell command', () => {
    assertMessages(read(`command: a "b`).errors(), /quote is not closed/)
    assert.deepEqual(serviceOf(read('healthcheck: {test: a && b}'))['healthcheck'], {
      test: ['CMD-SHELL', 'a && b'],
    })
  })
})

describe('units, modes and volumes', () => {
  test('durations', () => {
    const cases = {
      '90s': '1m30s',
      '1.5s': '1.5s',
      '1d': '24h0m0s',
      '1w': '168h0m0s',
      '20ms': '20ms',
    }
    for (const [text, printed] of Object.entries(cases)) {
      assert.equal(serviceOf(read(`stop_grace_period: ${text}`))['stop_grace_period'], printed)
    }
    assertMessages(read('stop_grace_period: 10').errors(), /must be a duration/)
  })

  test('sizes', () => {
    const cases = {
      '1.5G': 1.5 * 2 ** 30,
      '1gb': 2 ** 30,
      '1GiB': 2 ** 30,
      '512m': 2 ** 29,
      1000: 1000,
    }
    for (const [text, bytes] of Object.entries(cases)) {
      assert.equal(serviceOf(read(`mem_limit: ${text}`))['mem_limit'], String(bytes))
    }
    assertMessages(read('mem_limit: 1Gi').errors(), /must be a size/)
  })

  test('the mode of a secret', () => {
    const cases = [
      ['0440', '0440'],
      ['440', '0670', /is decimal/],
      ['"440"', '0440'],
      ['$M', '0440', /docker stack/],
    ] as const
    for (const [text, mode, ...warnings] of cases) {
      const loaded = read(`secrets: [{source: s, mode: ${text}}]`, 'secrets: {s: {external: true}}')
      assert.deepEqual(serviceOf(loaded)['secrets'], [
        { source: 's', target: '/run/secrets/s', mode },
      ])
      assertMessages(loaded.warnings(), ...warnings)
    }
  })

  test('a tmpfs keeps its mode, a one-letter name is a volume, and bind sources are absolute', () => {
    const loaded = read(
      'volumes: [{type: tmpfs, target: /t, tmpfs: {mode: 01777}}, v:/data, ~/a:/h, ../b:/b]',
      'volumes: {v: }',
    )
    const [tmpfs, ...others] = specOf(loaded).TaskTemplate.ContainerSpec.Mounts ?? []
    assert.equal(tmpfs?.TmpfsOptions?.Mode, 1023)
    assert.deepEqual(
      others.map(({ Source }) => Source),
      ['s_v', '/home/a', '/b'],
    )
    assertMessages(
      read('volumes: [v:/data]').errors(),
      /^1\.yml:4: .*v is not defined under the top-level key volumes/,
    )
  })
})

test('isolation reaches the spec, unless it is the default', () => {
  const isolations = ['hyperv', 'default'].map(
    (text) => specOf(read(`isolation: ${text}`)).TaskTemplate.ContainerSpec.Isolation,
  )
  assert.deepEqual(isolations, ['hyperv', undefined])
})

test('the printed project has no secret value, and loads as the same project', () => {
  const file = withService(
    'user: $$x\nsecrets: [s]\nconfigs: [c]\nports: [1:2]',
    'secrets: {s: {environment: HOME}}\nconfigs: {c: {content: $$y}}',
  )
  const { project } = load(file, { env: { HOME: 'hidden' } })
  assert.ok(project)
  const text = JSON.stringify(printProject(project))
  assert.match(text, /"configs":\[\{"source":"c"\}\].*"user":"\$\$x"/)
  assert.doesNotMatch(text, /hidden/)
  assert.deepEqual(load(text).printed(), load(file).printed())
})

test('docs/reference/compose.md lists every service key under what happens to it', () => {
  const page = readFileSync(
    join(import.meta.dirname, '../../../../docs/reference/compose.md'),
    'utf8',
  )
  const keysUnder = (heading: string): string[] => {
    const section = page.split(`\n### ${heading}\n`)[1]?.split('\n#')[0] ?? ''
    const cells = [...section.matchAll(/^\|([^|]*)\|/gm)].map(([, cell]) => cell).join()
    return [...cells.matchAll(/`(\w+)`/g)].map(([, key = '']) => key)
  }
  const fields = Object.entries<Shape<unknown>>(serviceFields)
  const keys = (isIgnored: boolean) =>
    fields
      .filter(([, shape]) => 'ignoredReason' in shape === isIgnored)
      .map(([key]) => key)
      .sort()
  const read = ['As in Swarm', 'Beyond Swarm', 'Refused'].flatMap(keysUnder)
  assert.deepEqual([...new Set(read)].sort(), keys(false))
  assert.deepEqual(keysUnder('Ignored, with a warning').sort(), keys(true))
})
