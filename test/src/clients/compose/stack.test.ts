import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { describePlan, planDeployment, type DeployedState } from '#clients/compose/stack/plan.ts'
import { Diagnostics, formatDiagnostic } from '#clients/compose/syntax/diagnostics.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { assertMessages, load, specOf, stackOf, withService } from './fixture.ts'

const namespace = { 'com.docker.stack.namespace': 's' }

describe('conversion', () => {
  test('a service gets the name, labels, network and alias of docker stack', () => {
    assert.deepEqual(specOf(load(withService(''))), {
      Name: 's_a',
      Labels: { ...namespace, 'com.docker.stack.image': 'i' },
      TaskTemplate: {
        ContainerSpec: { Image: 'i', Labels: namespace },
        Resources: { Limits: {}, Reservations: {} },
        Placement: {},
        Networks: [{ Target: 's_default', Aliases: ['a'] }],
      },
      Mode: { Replicated: { Replicas: 1 } },
      EndpointSpec: {},
    })
  })

  const extraKeys = `tmpfs: /run:size=1m,mode=1777,exec,nr_inodes=1
shm_size: 1m
security_opt: [no-new-privileges:true, seccomp=profile.json, apparmor=mine]
devices: [/dev/fuse]
privileged: true`
  const others = { 'profile.json': '{}' }

  test('keys beyond Swarm become fields and labels', () => {
    const loaded = load(
      withService(`${extraKeys}\ngpus: all\ncpus: 0.5\nmem_limit: 1m\nmemswap_limit: 3m`),
      { others },
    )
    const { Labels = {}, TaskTemplate: task } = specOf(loaded)
    assert.deepEqual(
      Object.entries(Labels).filter(([name]) => name.startsWith('mesh.')),
      [
        ['mesh.container.shm-size', '1048576'],
        ['mesh.container.security-opt', 'apparmor=mine'],
        ['mesh.container.devices', '/dev/fuse:/dev/fuse:rwm'],
        ['mesh.container.gpus', '[{"Count":-1,"Capabilities":[["gpu"]]}]'],
        ['mesh.container.privileged', 'true'],
      ],
    )
    assert.deepEqual(task.Resources, {
      Limits: { NanoCPUs: 5e8, MemoryBytes: 2 ** 20 },
      Reservations: {},
      SwapBytes: 2 ** 21,
    })
    assert.deepEqual(task.ContainerSpec.Privileges, {
      NoNewPrivileges: true,
      Seccomp: { Mode: 'custom', Profile: 'e30=' },
    })
    assert.deepEqual(task.ContainerSpec.Mounts, [
      {
        Type: 'tmpfs',
        Target: '/run',
        TmpfsOptions: { SizeBytes: 2 ** 20, Mode: 0o1777, Options: [['exec']] },
      },
    ])
    assertMessages(loaded.warnings(), /^1\.yml:4: services\.a\.tmpfs: ignored: nr_inodes=1/)
  })

  test('for docker stack they are dropped with a warning', () => {
    const loaded = load(withService(`${extraKeys}\nrestart: "no"`), { isSwarmCompatible: true })
    assert.deepEqual(specOf(loaded), specOf(load(withService(''))))
    assert.equal(loaded.warnings().length, 5)
  })

  test('restart', () => {
    const cases = {
      '"no"': { Condition: 'none' },
      'unless-stopped': { Condition: 'any' },
      'on-failure:3': { Condition: 'on-failure', MaxAttempts: 3 },
    }
    for (const [restart, policy] of Object.entries(cases)) {
      assert.deepEqual(
        specOf(load(withService(`restart: ${restart}`))).TaskTemplate.RestartPolicy,
        policy,
      )
    }
  })

  test('a service that is awaited until it completes is a job that is not retried', () => {
    const awaiting =
      '  _b: {image: i, depends_on: {a: {condition: service_completed_successfully}}}'
    const [job, service] = stackOf(load(withService('scale: 3', awaiting))).services
    assert.deepEqual(job?.spec.Mode, { ReplicatedJob: { MaxConcurrent: 3, TotalCompletions: 3 } })
    assert.deepEqual(job.spec.TaskTemplate.RestartPolicy, { Condition: 'none' })
    assert.deepEqual(service?.dependencies, [
      { service: 's_a', condition: 'service_completed_successfully', isRequired: true },
    ])
  })

  test('unused secrets are created and unused networks are not', () => {
    const topLevel =
      'networks: {n: }\nsecrets: {e: {environment: E}, gone: {file: gone}}\nconfigs: {c: {content: $E!}}'
    const loaded = load(withService('', topLevel), { env: { E: 'é' } })
    const { networks, data } = stackOf(loaded)
    assert.deepEqual(
      networks.map(({ name }) => name),
      ['s_default'],
    )
    assert.deepEqual(
      data.map(({ spec }) => spec),
      [
        { Name: 's_e', Labels: namespace, Data: 'w6k=' },
        { Name: 's_c', Labels: namespace, Data: 'w6kh' },
      ],
    )
    assertMessages(loaded.warnings(), /secrets\.gone\.file: unused, and skipped/)
  })

  const mistakes: [string, string, RegExp][] = [
    ['deploy: {mode: global, replicas: 2}', '', /^1\.yml:4: services\.a\.deploy\.replicas: /],
    [
      'environment: {P: "{{.Task.hidden"}',
      '',
      /^1\.yml:4: services\.a\.environment\.P: (?!.*hidden)/,
    ],
    ['secrets: [s]', 'secrets: {s: {content: ""}}', /^1\.yml:5: secrets\.s: has 0 bytes/],
    ['secrets: [s]', 'secrets: {s: {environment: E}}', /^1\.yml:5: .*E is not set/],
    ['', '  b: {build: .}', /^1\.yml:5: services\.b: needs an image/],
  ]
  for (const [keys, topLevel, error] of mistakes) {
    test(`reports ${JSON.stringify(`${keys} ${topLevel}`)} with its line`, () => {
      const loaded = load(withService(keys, topLevel))
      assert.equal(loaded.convert(), null)
      assertMessages(loaded.errors(), error)
    })
  }
})

/** The service as the API returns it after `docker stack deploy` and a forced update. */
function deployed(keys: string, extra: object = {}) {
  const { TaskTemplate: task, ...spec } = specOf(
    load(withService(keys, 'secrets: {s: {external: true}}')),
  )
  const Secrets = task.ContainerSpec.Secrets?.map((each) => ({ ...each, SecretID: 'v1' })) ?? []
  const ContainerSpec = {
    ...task.ContainerSpec,
    Secrets,
    Isolation: 'default',
    Privileges: { NoNewPrivileges: false },
  }
  const TaskTemplate = {
    ...task,
    ContainerSpec,
    Runtime: 'container',
    ForceUpdate: 2,
    Networks: [{ Target: 'n1', Aliases: ['a'] }],
  }
  return { ID: 'a1', Spec: { ...spec, TaskTemplate } satisfies ServiceSpec, ...extra }
}

const keysWith = (word: string) =>
  `environment: [P=${word}]\ncommand: ${word}\nlabels: [l=${word}]\nhealthcheck: {test: ${word}, interval: ${word.length}s}`

const networks = [{ Id: 'n1', Name: 's_default', Scope: 'swarm' }]

function plan(file: string, state: Partial<DeployedState>, prunes = false) {
  const diagnostics = new Diagnostics()
  const result = planDeployment(
    stackOf(load(file)),
    { services: [], networks, data: [], ...state },
    { prunes },
    diagnostics,
  )
  const messages = [...diagnostics.errors, ...diagnostics.warnings].map((each) =>
    formatDiagnostic(each, '/p'),
  )
  return { ...result, lines: describePlan(result, { prunes }), messages }
}

const linesFor = (labels: string, State: string) => {
  const keys = `deploy: {mode: replicated-job, labels: {${labels}}}`
  return plan(withService(keys), { services: [deployed(keys, { JobStatus: { State } })] }).lines
}

describe('the plan', () => {
  test('runs a completed job again after a rotation', () => {
    const keys = 'deploy: {mode: replicated-job}'
    const services = [deployed(keys, { JobStatus: { State: 'completed', IsOutdated: true } })]
    assert.equal(plan(withService(keys), { services }).services[0]?.action, 'rerun')
  })

  test('creates what is missing', () => {
    assert.deepEqual(plan(withService(''), { networks: [] }).lines, [
      'create network s_default',
      'create service s_a',
    ])
  })

  test('reports a local network that has the name of one to create', () => {
    const networks = [{ Id: 'local', Name: 's_default', Scope: 'local' }]
    const { messages } = plan(withService(''), { networks })
    assertMessages(messages, /a local network named s_default.*docker network rm s_default/)
  })

  test('leaves an unchanged service alone, also one whose update is paused', () => {
    const services = [deployed('ports: [1:2, 3:4]', { UpdateStatus: { State: 'paused' } })]
    assert.deepEqual(plan(withService('ports: [3:4, 1:2]'), { services }).lines, [])
  })

  test('runs an unchanged job again only if it failed and has no schedule', () => {
    assert.deepEqual(linesFor('', 'completed'), [])
    assert.deepEqual(linesFor('', 'failed'), ['rerun job s_a'])
    assert.deepEqual(linesFor('mesh.job.schedule: "0 * * * *"', 'failed'), [])
  })

  test('resets a scaled service, and carries the count of forced updates over', () => {
    const { lines, services } = plan(withService(''), { services: [deployed('scale: 0')] })
    assert.deepEqual(lines, ['update service s_a', '  ~ Replicas: 0 → 1'])
    assert.equal(services[0]?.spec.TaskTemplate.ForceUpdate, 2)
  })

  test('notices every change to or from a zero value', () => {
    const changes = [
      'init: false',
      'labels: [a]',
      'environment: [A]',
      'sysctls: [a]',
      'stop_grace_period: 0s',
      'command: [""]',
      'mem_swappiness: 0',
      'ulimits: {core: 0}',
      'logging: {driver: x}',
      'deploy: {update_config: {parallelism: 0}}',
      'deploy: {restart_policy: {delay: 0s}}',
    ]
    for (const keys of changes) {
      assert.equal(
        plan(withService(keys), { services: [deployed('')] }).services[0]?.action,
        'update',
        keys,
      )
      assert.equal(
        plan(withService(''), { services: [deployed(keys)] }).services[0]?.action,
        'update',
        keys,
      )
    }
  })

  test('shows no value that could be a password', () => {
    assert.deepEqual(
      plan(withService(keysWith('secret')), { services: [deployed(keysWith('old'))] }).lines,
      [
        'update service s_a',
        '  ~ Args',
        '  ~ ContainerLabels.l',
        '  ~ Env.P',
        '  ~ Healthcheck.Interval: 3s → 6s',
        '  ~ Healthcheck.Test',
      ],
    )
  })

  test('a new version of a secret updates its users', () => {
    const data = [
      { kind: 'secret', name: 's', storedName: 's', id: '', outcome: 'rotated' },
    ] as const
    const file = withService('secrets: [s]', 'secrets: {s: {name: s, content: new}}')
    assert.deepEqual(plan(file, { services: [deployed('secrets: [s]')], data }).lines, [
      'rotate secret s',
      'update service s_a',
      '  ~ Secrets.s.Content',
    ])
  })

  test('prunes only services of the stack, and frees their ports', () => {
    const { Spec } = deployed('ports: [80:80]')
    const services = [
      { ID: 'b1', Spec: { ...Spec, Name: 's_b' } },
      { ID: 'c1', Spec: { ...Spec, Name: 's_c', Labels: {}, EndpointSpec: {} } },
    ]
    const pruned = plan(withService('ports: [80:80]'), { services }, true)
    assert.deepEqual(
      [pruned.lines, pruned.messages],
      [['remove service s_b', 'create service s_a'], []],
    )
    assertMessages(
      plan(withService('ports: [80:80]'), { services }).messages,
      /^1\.yml:2: .*80\/tcp is already published by s_b/,
    )
  })

  test('reports what would fail halfway', () => {
    const file = withService(
      'networks: [default, n]\nsecrets: [s]\ndeploy: {mode: global}',
      'networks: {n: {external: true}, default: {attachable: true}}\nsecrets: {s: {external: true}}',
    )
    assertMessages(
      plan(file, { services: [deployed('')] }).messages,
      /cannot change from replicated to global/,
      /^1\.yml:7: networks\.n: the external network n does not exist/,
      /^1\.yml:8: secrets\.s: the external secret s does not exist/,
      /^1\.yml:7: networks\.default: .*other settings/,
    )
  })
})
