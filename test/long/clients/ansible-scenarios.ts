// Debian's Ansible with its collection community.docker.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram } from '#test/support/daemon.ts'
import {
  waitForTasks,
  waitForUpdate,
  webCommand,
  type ClientCluster,
  type ClientScenarios,
} from './client-cluster.ts'

type Step = readonly [module: string, parameters: object]

const web = (body: string): Step => [
  'docker_swarm_service',
  {
    name: 'ans-web',
    image: 'busybox:latest',
    command: webCommand,
    env: { BODY: body },
    labels: { tier: 'web' },
    replicas: 2,
    networks: [{ name: 'ans-net', aliases: ['front'] }],
    publish: [{ published_port: 18_510, target_port: 80 }],
    secrets: [{ secret_name: 'ans-secret', mode: 0o400 }],
    configs: [{ config_name: 'ans-config', filename: '/etc/ans' }],
    mounts: [{ type: 'tmpfs', source: '', target: '/cache', tmpfs_size: '1M' }],
    healthcheck: { test: 'true', interval: '2s' },
    limits: { cpus: 0.5, memory: '64M' },
    placement: { constraints: ['node.platform.os==linux'] },
    restart_config: { condition: 'on-failure', delay: '1s' },
    update_config: { parallelism: 2, order: 'start-first', monitor: '1s' },
    logging: { driver: 'json-file', options: { 'max-size': '1m' } },
    stop_signal: 'SIGKILL',
  },
]

const stack = {
  version: '3.8',
  services: { idle: { image: 'busybox', command: 'sleep 9999', stop_signal: 'SIGKILL' } },
}

const steps: readonly Step[] = [
  ['docker_swarm', { state: 'present', task_history_retention_limit: 7 }],
  ['docker_node', { hostname: 'n1', labels: { zone: 'a' } }],
  ['docker_network', { name: 'ans-net', driver: 'overlay', attachable: true }],
  ['docker_secret', { name: 'ans-secret', data: 'secret' }],
  ['docker_config', { name: 'ans-config', data: 'config' }],
  web('one'),
  ['docker_swarm_service', { name: 'ans-bare', image: 'busybox:latest', replicas: 0 }],
  ['docker_stack', { name: 'ans-stack', compose: [stack], resolve_image: 'never' }],
  [
    'docker_container',
    {
      name: 'ans-tool',
      image: 'busybox:latest',
      command: 'sleep 9999',
      networks: [{ name: 'ans-net' }],
    },
  ],
]

/** Runs a playbook, and returns the modules that reported a change, and its output. */
async function play({ manager, dir }: ClientCluster, played: readonly Step[]) {
  const path = join(dir, 'playbook.json')
  const tasks = played.map(([name, parameters]) => ({
    name,
    [`community.docker.${name}`]: parameters,
  }))
  writeFileSync(path, JSON.stringify([{ hosts: 'localhost', gather_facts: false, tasks }]))
  const env = {
    DOCKER_HOST: `unix://${manager.daemon.socketPath}`,
    ANSIBLE_HOME: join(dir, 'ansible'),
    ANSIBLE_REMOTE_TEMP: join(dir, 'ansible'),
    LC_ALL: 'C.UTF-8',
  }
  const options = { env, timeoutMs: 400_000 }
  const { code, stdout, stderr } = await runProgram('ansible-playbook', ['--diff', path], options)
  assert.equal(
    code,
    0,
    `${stdout}${stderr}\nThe test needs the packages in docs/dev/contributing.md.`,
  )
  const changed = stdout
    .split('TASK [')
    .flatMap((part) => (/^changed:/m.test(part) ? part.slice(0, part.indexOf(']')) : []))
  return { changed, stdout }
}

export const ansibleScenarios: ClientScenarios = {
  async 'Ansible creates every kind of object, and a second run changes nothing'(cluster) {
    const first = await play(cluster, steps)
    assert.deepEqual(
      first.changed,
      steps.map(([name]) => name),
    )
    await waitForTasks(cluster, 'ans-web', 2)
    const second = await play(cluster, [
      ...steps,
      ['docker_swarm_info', { services: true, tasks: true, tasks_filters: { service: 'ans-web' } }],
      ['docker_node_info', {}],
    ])
    assert.deepEqual(second.changed, [], second.stdout)
    const third = await play(cluster, [web('two'), web('two')])
    assert.deepEqual(third.changed, ['docker_swarm_service'], third.stdout)
    await waitForUpdate(cluster, 'ans-web')
  },
}
