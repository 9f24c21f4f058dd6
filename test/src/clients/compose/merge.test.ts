import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import {
  assertMessages,
  load,
  serviceOf,
  specOf,
  stackOf,
  withService,
  type CaseOptions,
} from './fixture.ts'

const secret = 'secrets: {s: {external: true}}'
const merge = (first: string, second: string, options?: CaseOptions) =>
  load([withService(first, secret), withService(second)], options)
const port = (published: string, target: number, protocol = 'tcp') => ({
  mode: 'ingress',
  published,
  target,
  protocol,
})

describe('a second file', () => {
  const cases: [string, string, Record<string, unknown>][] = [
    [
      'ports: [53:53/tcp, 53:53/udp]',
      'user: u',
      { ports: [port('53', 53), port('53', 53, 'udp')] },
    ],
    ['ports: [80:80]', 'ports: [80:8080]', { ports: [port('80', 80), port('80', 8080)] }],
    ['ports: [80:80]', 'ports: !override [80:8080]', { ports: [port('80', 8080)] }],
    ['ports: [80:80]', 'ports: !reset []', { ports: undefined }],
    ['environment: {A: a, B: b}', 'environment: {A: !reset null}', { environment: { B: 'b' } }],
    ['environment: [A=a, B=b]', 'environment: {A: ""}', { environment: { A: '', B: 'b' } }],
    [
      'healthcheck: {test: [CMD, a], retries: 2}',
      'healthcheck: {test: [CMD, b]}',
      { healthcheck: { test: ['CMD', 'b'], retries: 2 } },
    ],
    [
      'read_only: true\nuser: u',
      'read_only: false\nuser: ""',
      { read_only: undefined, user: undefined },
    ],
    [
      'command: [a]\nentrypoint: [a]',
      'command: []\nentrypoint: b',
      { command: [], entrypoint: ['b'] },
    ],
    ['dns: 1.1.1.1', 'dns: [2.2.2.2]', { dns: ['1.1.1.1', '2.2.2.2'] }],
    [
      'volumes: [/a:/x, /b:/y]',
      'volumes: [/c:/x/]',
      {
        volumes: [
          { type: 'bind', source: '/c', target: '/x', bind: {} },
          { type: 'bind', source: '/b', target: '/y', bind: {} },
        ],
      },
    ],
    [
      'deploy: {placement: {constraints: [a, b]}}',
      'deploy: {placement: {constraints: [a, c]}}',
      { deploy: { placement: { constraints: ['a', 'b', 'c'] }, resources: {} } },
    ],
    [
      'secrets: [{source: s, target: x}]',
      'secrets: [{source: s, target: y}]',
      {
        secrets: [
          { source: 's', target: 'x' },
          { source: 's', target: 'y' },
        ],
      },
    ],
    ['logging: {driver: a, options: {x: 1}}', 'logging: {driver: b}', { logging: { driver: 'b' } }],
    [
      'logging: {driver: a, options: {x: 1}}',
      'logging: {options: {y: 2}}',
      { logging: { driver: 'a', options: { x: '1', y: '2' } } },
    ],
  ]
  for (const [first, second, expected] of cases) {
    test(JSON.stringify(`${first} + ${second}`), () => {
      const service = serviceOf(merge(first, second))
      for (const [key, value] of Object.entries(expected)) assert.deepEqual(service[key], value)
    })
  }

  test('names !override when two ports collide; docker stack moves the port', () => {
    const loaded = merge('ports: [80:80]', 'ports: [80:8080]')
    assert.equal(loaded.convert(), null)
    assertMessages(loaded.errors(), /^2\.yml:4: services\.a\.ports\[0\]: port 80\/tcp .*!override/)
    const moved = specOf(merge('ports: [80:80]', 'ports: [80:8080]', { isSwarmCompatible: true }))
    assert.deepEqual(
      moved.EndpointSpec?.Ports?.map(({ TargetPort }) => TargetPort),
      [8080],
    )
  })

  test('warns of an empty value, which docker stack would not apply', () => {
    assertMessages(
      merge('user: u', 'user: ""').warnings(),
      /^2\.yml:4: services\.a\.user: docker stack would keep/,
    )
    assert.equal(serviceOf(merge('user: u', 'user: ""', { isSwarmCompatible: true }))['user'], 'u')
  })
})

describe('extends', () => {
  test('resolves paths against the other file, and inherits depends_on and profiles', () => {
    const others = {
      'base/b.yml':
        'services:\n  b: {volumes: [./v:/v], env_file: e, depends_on: [c], profiles: [x], ports: [80], cpuset: "1"}',
      'base/e': 'A=1',
    }
    const file = withService(
      'extends: {file: base/b.yml, service: b}\nports: !reset []',
      '  c: {image: i}',
    )
    const loaded = load(file, { others, profiles: ['x'] })
    const { volumes, environment, depends_on, profiles, ports } = serviceOf(loaded)
    assert.deepEqual(
      [volumes, environment, depends_on, profiles, ports],
      [
        [{ type: 'bind', source: '/p/base/v', target: '/v', bind: {} }],
        { A: '1' },
        { c: { condition: 'service_started', required: true } },
        ['x'],
        undefined,
      ],
    )
    assertMessages(loaded.warnings(), /^base\/b\.yml:2: services\.b\.cpuset: ignored/)
  })

  test('rejects a cycle and an unknown service', () => {
    assertMessages(
      load(withService('extends: b', '  b: {extends: a}')).errors(),
      /^1\.yml:4: .*extends itself/,
    )
    assertMessages(load(withService('extends: constructor')).errors(), /has no service constructor/)
  })
})

describe('include', () => {
  test("merges under the including file, and reads the included folder's .env below the parent's", () => {
    const others = {
      '.env': 'B=parent',
      'sub/.env': 'A=sub\nB=sub',
      'sub/c.yml': 'services: {a: {image: other, user: $A $B, volumes: [.:/x]}}',
    }
    const { image, user, volumes } = serviceOf(
      load(withService('', 'include: [sub/c.yml]'), { others }),
    )
    assert.deepEqual(
      [image, user, volumes],
      ['i', 'sub parent', [{ type: 'bind', source: '/p/sub', target: '/x', bind: {} }]],
    )
  })

  test('rejects a cycle', () => {
    assertMessages(
      load(withService('', 'include: [1.yml]')).errors(),
      /^1\.yml:5: include\[0\]: .*includes itself/,
    )
  })
})

describe('profiles and dependencies', () => {
  const optional = `  b: {image: i, profiles: [x], networks: [n], volumes: [v:/v], secrets: [s], env_file: [{path: gone, required: false}]}
networks: {n: }
volumes: {v: }
secrets: {s: {environment: S}}`

  test('an inactive service vanishes with what only it uses', () => {
    const loaded = load(withService('', optional))
    assert.deepEqual(Object.keys(loaded.printed()).sort(), ['name', 'networks', 'services'])
    const { networks, data, services } = stackOf(loaded)
    assert.deepEqual(
      [networks.map(({ name }) => name), data, services.length],
      [['s_default'], [], 1],
    )
    assert.equal(
      stackOf(load(withService('', optional), { env: { COMPOSE_PROFILES: 'y,x', S: 's' } })).data
        .length,
      1,
    )
  })

  test('depending on an inactive service is an error, unless it is not required', () => {
    assertMessages(
      load(withService('depends_on: [b]', optional)).errors(),
      /^1\.yml:4: .*--profile x/,
    )
    assertMessages(load(withService('depends_on: {b: {required: false}}', optional)).errors())
  })

  test('what only Compose refuses is a warning', () => {
    const loaded = load(
      withService(
        'depends_on: [b, c]\ncontainer_name: x\nscale: 2',
        '  b: {image: i, depends_on: [a]}',
      ),
    )
    assert.deepEqual(
      stackOf(loaded).services.map(({ spec }) => spec.Name),
      ['s_b', 's_a'],
    )
    assertMessages(loaded.warnings(), /no service c/, /cycle a → b → a/)
  })

  test('a setting must not differ from the same one under deploy', () => {
    for (const keys of [
      'scale: 1\ndeploy: {replicas: 2}',
      'mem_limit: 1g\ndeploy: {resources: {limits: {memory: 2g}}}',
    ]) {
      const loaded = load(withService(keys))
      loaded.convert()
      assertMessages(loaded.errors(), /^1\.yml:4: .*differs from the same setting/)
    }
  })

  test('top-level jobs is refused', () => {
    assertMessages(load(withService('', 'jobs: {}')).errors(), /^1\.yml:5: jobs: unknown key/)
  })
})
