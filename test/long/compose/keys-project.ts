// A project with every supported key of a service, and the probes that show what each key has done.
import assert from 'node:assert/strict'
import { chmodSync, chownSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { succeeded } from '#test/support/meshctl.ts'
import type { LanHost } from '#test/support/namespaces.ts'
import { writeFiles, type Observations } from './project-runner.ts'
import type { Side } from './sides.ts'

/** The files of the project. Each service has the label `probe` with its name. */
export const keysFiles: Readonly<Record<string, string>> = {
  'compose.yaml': `
x-idle: &idle
  image: busybox
  stop_signal: SIGKILL
  restart: always
  command: [sh, -c, 'echo ok >/dev/shm/index.html; exec httpd -f -p 8000 -h /dev/shm']
services:
  plain: { <<: *idle, labels: { probe: plain } }
  process:
    <<: *idle
    labels: { probe: process }
    label_file: labels.txt
    entrypoint: [env, FROM_ENTRYPOINT=1]
    user: '1000:1001'
    group_add: ['2000']
    working_dir: /srv/here
    hostname: box
    init: true
    isolation: default
    platform: linux/${process.arch === 'arm64' ? 'arm64' : 'amd64'}
    environment: { SET: 'a b', EMPTY: '', UNSET: , BRACES: '{{.Name}}', SLOT: '{{.Task.Slot}}', DOLLAR: '$$HOME' }
    env_file: service.env
    stdin_open: true
    tty: true
    stop_grace_period: 1500ms
    logging: { driver: json-file, options: { max-size: 1m } }
    healthcheck: { test: 'true', interval: 2s, timeout: 3s, retries: 4, start_period: 5s }
    dns: 192.0.2.53
    dns_search: example.test
    dns_opt: [timeout:1]
    extra_hosts: ['fixed=192.0.2.7', 'fixed6=2001:db8::7', 'gateway:host-gateway']
    tmpfs: ['/run/app:uid=1000,gid=1001,mode=0700', '/run/tools:exec,size=1m', '/run/plain']
    secrets: [token, key, { source: inline, target: own, uid: '1000', mode: 0o400 }]
    configs: [settings, script, { source: text, target: /etc/text.conf }]
  limits:
    extends: { file: base.yaml, service: base }
    labels: { probe: limits }
    cap_add: [NET_ADMIN]
    cap_drop: [CHOWN, NET_RAW]
    read_only: true
    security_opt: ['no-new-privileges:true']
    sysctls: { net.core.somaxconn: 777 }
    # runc sometimes raises the soft limit of open files to the hard one.
    ulimits: { nproc: { soft: 700, hard: 800 }, nofile: 600 }
    cpus: 0.5
    mem_limit: 64m
    mem_reservation: 32m
    memswap_limit: 96m
    mem_swappiness: 10
    pids_limit: 50
    oom_score_adj: 200
    shm_size: 8m
  capless: { <<: *idle, labels: { probe: capless }, cap_drop: [ALL], cap_add: [NET_BIND_SERVICE] }
  undropped: { <<: *idle, labels: { probe: undropped }, cap_add: [NET_ADMIN], cap_drop: [NET_ADMIN] }
  reserved:
    <<: *idle
    labels: { probe: reserved }
    deploy: { replicas: 2, resources: { limits: { cpus: '0.25', memory: 32m, pids: 40 } } }
  scaled: { <<: *idle, labels: { probe: scaled }, scale: 2 }
  inactive: { <<: *idle, labels: { probe: inactive }, profiles: [tools] }
  host: { <<: *idle, labels: { probe: host }, privileged: true, pid: host }
  device: { <<: *idle, labels: { probe: device }, devices: ['/dev/zero:/dev/mine:r'] }
  files:
    <<: *idle
    labels: { probe: files }
    volumes:
      - data:/data
      - ./shared:/shared:ro
      - ./written:/written
      - filled:/bin
      - { type: volume, source: bare, target: /tmp, volume: { nocopy: true } }
      - { type: tmpfs, target: /scratch, tmpfs: { size: 2m, mode: 0o750 } }
  front:
    <<: *idle
    labels: { probe: front }
    container_name: entrance
    hostname: frontbox
    depends_on: [back]
    networks: { default: { aliases: [www] }, private: {} }
    ports: ['8001:8000', '127.0.0.1:8002:8000', { target: 8000, published: 8003, mode: host }]
    expose: [8000]
  back: { <<: *idle, labels: { probe: back }, networks: [private] }
  aside: { <<: *idle, labels: { probe: aside }, networks: [other] }
  offline: { <<: *idle, labels: { probe: offline }, network_mode: none }
  bridged: { <<: *idle, labels: { probe: bridged }, network_mode: bridge }
networks: { private: { internal: true }, other: {} }
volumes: { data: {}, filled: {}, bare: {} }
secrets: { token: { file: token.txt }, key: { file: key.pem }, inline: { environment: INLINE } }
configs: { settings: { file: settings.conf }, script: { file: script.sh }, text: { content: 'value \${INLINE}' } }
`,
  'base.yaml':
    'services: { base: { image: busybox, stop_signal: SIGKILL, command: sleep 9999, restart: always } }',
  '.env': 'INLINE=inline\n',
  'service.env': 'FROM_FILE="x y" # note\nSET=overridden\n',
  'labels.txt': 'from.file=1\n',
  'token.txt': 'token\n',
  'key.pem': 'key\n',
  'script.sh': '#!/bin/sh\necho ran\n',
  'settings.conf': 'setting\n',
  'written/file': 'written\n',
  'shared/file': 'shared\n',
}

const status = (field: string): string => `grep ^${field}: /proc/self/status`
const mount = (path: string): string => `grep ' ${path} ' /proc/mounts | cut -d' ' -f3,4`
const file = (path: string): string => `stat -Lc '%u:%g %a' ${path}; cat ${path}`
const isWritable = (path: string): string => `touch ${path} 2>/dev/null && echo yes || echo no`
const calls = (host: string): string => `timeout 3 wget -qO- ${host}:8000 2>/dev/null || echo no`

/** By service and name: a shell command in its container, or a template for `docker inspect`. */
const probes: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  plain: {
    'default capabilities': status('CapBnd'),
    'default variables': "env | cut -d= -f1 | sort | grep -v '^SHLVL\\|^PWD'",
    'default log': '{{.HostConfig.LogConfig}}',
    'default limits': 'ulimit -n; cat /proc/sys/net/ipv4/ip_unprivileged_port_start',
    'own name': 'hostname -i | grep -c .',
    'name of a service': calls('front'),
    'name of a container': calls('keys-scaled-1'),
    container_name: calls('entrance'),
    alias: calls('www'),
    'hostname of another service': calls('frontbox'),
    'service of another network': calls('back'),
    'addresses of a scaled service': "nslookup -type=a scaled. | grep -c '^Address: '",
    'route to the outside': 'ip route | grep -c ^default',
  },
  process: {
    'entrypoint and command': '{{.Config.Entrypoint}} {{.Config.Cmd}}',
    'user and groups': 'id',
    working_dir: 'pwd',
    hostname: 'hostname',
    init: 'cat /proc/1/comm',
    environment: "env | grep '^SET\\|^EMPTY\\|^UNSET\\|^BRACES\\|^DOLLAR\\|^FROM_FILE' | sort",
    'variable that is a template': 'echo $SLOT',
    labels: '{{index .Config.Labels "from.file"}}',
    terminal: '{{.Config.Tty}} {{.Config.OpenStdin}}',
    stop_grace_period: '{{json .Config.StopTimeout}}',
    logging: '{{.HostConfig.LogConfig}}',
    healthcheck: '{{json .Config.Healthcheck}}',
    dns_search: 'grep ^search /etc/resolv.conf',
    dns_opt: "grep -o 'timeout:[0-9]' /etc/resolv.conf",
    'name server': "grep -c '^nameserver 127.0.0.11' /etc/resolv.conf",
    extra_hosts: 'grep fixed /etc/hosts | sort; grep -c gateway /etc/hosts',
    'tmpfs with an owner': `${mount('/run/app')}; ${isWritable('/run/app/a')}`,
    'tmpfs with exec': mount('/run/tools'),
    'plain tmpfs': `${mount('/run/plain')}; ${isWritable('/run/plain/a')}`,
    'secret from a file': 'cat /run/secrets/token',
    'mode of a secret from a file': "stat -Lc '%u:%g %a' /run/secrets/token",
    'secret from a private file': file('/run/secrets/key'),
    'config from an executable file': '/script',
    'secret with an owner': file('/run/secrets/own'),
    'config from a file': 'cat /settings /keys_settings 2>/dev/null; ls / | grep settings',
    'config from a text': file('/etc/text.conf'),
  },
  limits: {
    capabilities: status('CapBnd'),
    read_only: isWritable('/a'),
    security_opt: status('NoNewPrivs'),
    sysctls: 'cat /proc/sys/net/core/somaxconn',
    ulimits: 'ulimit -Su; ulimit -Hu; ulimit -n',
    limits:
      '{{with .HostConfig}}{{.NanoCpus}} {{.Memory}} {{.MemorySwap}} {{json .MemorySwappiness}} {{json .PidsLimit}}{{end}}',
    mem_reservation: '{{.HostConfig.MemoryReservation}}',
    oom_score_adj: 'cat /proc/1/oom_score_adj',
    shm_size: mount('/dev/shm'),
  },
  capless: { 'all capabilities dropped but one': status('CapBnd') },
  undropped: { 'capability that is added and dropped': status('CapBnd') },
  reserved: {
    'deploy.resources': '{{with .HostConfig}}{{.NanoCpus}} {{.Memory}} {{json .PidsLimit}}{{end}}',
  },
  host: { privileged: status('CapBnd'), pid: '{{.HostConfig.PidMode}}' },
  device: { devices: 'head -c 2 /dev/mine | wc -c; stat -c %t:%T /dev/mine' },
  files: {
    'named volume': isWritable('/data/a'),
    'read-only folder': `cat /shared/file; ${isWritable('/shared/a')}`,
    'written folder': `cat /written/file; ${isWritable('/written/a')}`,
    'volume that the image fills': 'ls /bin/busybox',
    'volume with nocopy': "stat -c '%a' /tmp",
    'tmpfs under volumes': mount('/scratch'),
  },
  front: { 'service of a shared internal network': calls('back') },
  back: { 'route from an internal network': 'ip route | grep -c ^default' },
  aside: { 'service of no shared network': calls('front') },
  offline: { 'network_mode none': 'ls /sys/class/net | grep -c eth' },
  bridged: { 'network_mode bridge': `ls /sys/class/net | grep -c eth; ${calls('front')}` },
}

const get = async (host: LanHost, url: string): Promise<string> => {
  const [file, ...args] = [...host.prefix, 'curl', '-s', '-m', '3', '--noproxy', '*', url]
  return (await runProgram(file, args)).stdout.trim() || 'no'
}

/** Deploys the project, runs the probes, tries who can connect, and removes the project. */
export async function observeKeys({
  engine,
  address,
  outside,
  project,
}: Side): Promise<Observations> {
  const runner = await project('keys')
  writeFiles(runner, keysFiles)
  chownSync(join(runner.dir, 'key.pem'), 1000, 1000)
  chmodSync(join(runner.dir, 'key.pem'), 0o600)
  chmodSync(join(runner.dir, 'script.sh'), 0o755)
  await succeeded(runner.run('deploy'))
  const containersOf = async (name: string): Promise<string[]> =>
    (await engine.docker('ps', '-q', '--filter', `label=probe=${name}`)).split('\n').filter(Boolean)
  await waitFor('the site answers', async () => (await get(outside, `${address}:8001`)) === 'ok')

  const seen: Observations = {}
  for (const [service, own] of Object.entries(probes)) {
    const [id = assert.fail(`${service} does not run`)] = await containersOf(service)
    for (const [name, probe] of Object.entries(own)) {
      const command = probe.startsWith('{{')
        ? ['inspect', '-f', probe, id]
        : ['exec', id, 'sh', '-c', `(${probe}) 2>&1; true`]
      seen[name] = (await engine.docker(...command)).replaceAll(/\s+/g, ' ')
    }
  }
  for (const name of ['scaled', 'reserved', 'inactive']) {
    seen[`containers of ${name}`] = String((await containersOf(name)).length)
  }

  // Who can connect: a client outside, the machine itself, and a container of another network.
  for (const port of [8000, 8001, 8002, 8003]) {
    seen[`port ${port} from outside`] = await get(outside, `${address}:${port}`)
    seen[`port ${port} on loopback`] = await get(engine.host, `127.0.0.1:${port}`)
  }
  const [front = ''] = await containersOf('front')
  const addresses = (await engine.docker('exec', front, 'ip', '-o', '-4', 'addr')).match(
    /(?<=eth\d+\s+inet )[\d.]+/g,
  )
  assert.ok(addresses)
  for (const caller of ['aside', 'bridged']) {
    const [id = ''] = await containersOf(caller)
    const script = `for it in ${addresses.join(' ')}; do timeout 2 wget -qO- $it:8000 2>/dev/null; done; true`
    seen[`addresses of front from ${caller}`] =
      (await engine.docker('exec', id, 'sh', '-c', script)) || 'no'
  }

  await succeeded(runner.run('remove'))
  const volumes = await engine.docker('volume', 'ls', '-q', '--filter', 'name=keys_')
  seen['volumes after the removal'] = volumes.replaceAll('\n', ' ')
  return seen
}
