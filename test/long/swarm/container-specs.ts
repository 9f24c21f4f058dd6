// The services whose containers `beside.test.ts` compares. docs/dev/swarm-comparison.md uses their names.

/** The fields of a service that differ from a sleeping busybox. */
export interface ContainerCase {
  readonly container?: object
  readonly task?: object
  readonly service?: object
}

const fields =
  'Service.ID Service.Name Service.Labels Node.ID Node.Hostname Node.Platform Node.Platform.OS Task.ID Task.Name Task.Slot'.split(
    ' ',
  )

/** A config that uses every field and function of a template. */
export const configTemplate: string = `${fields.map((it) => `{{.${it}}}`).join(' ')} {{env "A"}} {{env "Task.Slot"}} {{secret "key"}}`

/** Returns the cases, for a cluster whose secret `key` and config `page` have these ids. */
export function containerCases(SecretID: string, ConfigID: string): Record<string, ContainerCase> {
  const File = { UID: '0', GID: '0', Mode: 0o444 }
  const secret = (file: object) => ({ SecretID, SecretName: 'key', File: { ...File, ...file } })
  const config = (file: object) => ({ ConfigID, ConfigName: 'page', File: { ...File, ...file } })
  const templates = (Mode: object): ContainerCase => ({
    service: { Mode, Labels: { tier: 'db' } },
    container: {
      Hostname: 'h-{{.Task.Slot}}',
      Env: ['A=a', ...fields.map((it) => `${it}={{.${it}}}`)],
      Labels: { plain: '{{.Task.Slot}}' },
      Mounts: [
        {
          Type: 'volume',
          Source: '{{.Service.Name}}-{{.Task.Slot}}',
          Target: '/data/{{.Task.Slot}}',
          VolumeOptions: { Labels: { node: '{{.Node.ID}}' } },
        },
      ],
      Secrets: [secret({ Name: 'key' })],
      Configs: [config({ Name: '/files/page' })],
    },
  })
  const DNSConfig = { Nameservers: ['192.0.2.53'], Search: ['example.test'], Options: ['ndots:2'] }
  return {
    plain: {},
    replicated: templates({ Replicated: { Replicas: 1 } }),
    global: templates({ Global: {} }),
    job: { service: { Mode: { ReplicatedJob: {} } }, container: { Env: ['SLOT={{.Task.Slot}}'] } },
    'global-job': templates({ GlobalJob: {} }),
    arguments: { container: { Command: [], Args: ['sleep', '600'] } },
    process: {
      container: {
        Command: ['sleep'],
        Args: ['600'],
        Dir: '/work',
        User: '1000:2000',
        Groups: ['30', '20'],
        TTY: true,
        OpenStdin: true,
        ReadOnly: true,
        Init: true,
        StopSignal: 'SIGINT',
        OomScoreAdj: 100,
      },
    },
    environment: {
      container: {
        Env: ['B=1', 'B=2', 'EMPTY=', 'BARE', 'C=a=b c', 'PATH=/bin:/opt', '{{.Task.Slot}}=name'],
        Labels: { a: '', 'com.docker.swarm.task.id': 'mine' },
      },
    },
    limits: {
      container: {
        Ulimits: [{ Name: 'nofile', Soft: 100, Hard: 200 }],
        Sysctls: { 'net.core.somaxconn': '77' },
      },
      task: {
        Resources: {
          Limits: { NanoCPUs: 5e8, MemoryBytes: 64 << 20, Pids: 50 },
          Reservations: { NanoCPUs: 1e8, MemoryBytes: 32 << 20 },
        },
      },
    },
    privileges: {
      container: {
        CapabilityAdd: ['CAP_NET_ADMIN'],
        CapabilityDrop: ['CAP_CHOWN'],
        Privileges: {
          NoNewPrivileges: true,
          Seccomp: { Mode: 'unconfined' },
          AppArmor: { Mode: 'disabled' },
          SELinuxContext: { Disable: true, User: 'u' },
        },
      },
    },
    health: {
      container: {
        Healthcheck: {
          Test: ['CMD-SHELL', 'true'],
          Interval: 1e9,
          Timeout: 9e9,
          Retries: 9,
          StartPeriod: 1e9,
          StartInterval: 1e9,
        },
      },
    },
    'no-health': { container: { Healthcheck: { Test: ['NONE'] } } },
    mounts: {
      container: {
        Mounts: [
          { Type: 'volume', Target: '/data/anonymous' },
          {
            Type: 'volume',
            Source: 'named',
            Target: '/data/named/',
            ReadOnly: true,
            VolumeOptions: { NoCopy: true },
          },
          {
            Type: 'volume',
            Source: 'memory',
            Target: '/data/memory',
            VolumeOptions: {
              DriverConfig: { Name: 'local', Options: { type: 'tmpfs', device: 'tmpfs' } },
            },
          },
          { Source: '/usr/share', Target: '/data/untyped', ReadOnly: true },
          {
            Type: 'bind',
            Source: '/usr/lib',
            Target: '/data/bind',
            ReadOnly: true,
            BindOptions: { Propagation: 'rprivate', NonRecursive: true },
          },
          { Type: 'tmpfs', Target: '/dev/shm', TmpfsOptions: { SizeBytes: 1 << 20, Mode: 0o770 } },
        ],
      },
    },
    files: {
      container: {
        Secrets: [
          secret({ Name: 'key', UID: '7', GID: '8', Mode: 0o400 }),
          secret({ Name: '/files/key', Mode: 0o666 }),
        ],
        Configs: [config({ Name: 'files/page', UID: '9', Mode: 0o755 })],
      },
    },
    names: {
      container: {
        Hostname: 'db.example.test',
        Hosts: ['192.0.2.1 one two', '2001:db8::1 six'],
        DNSConfig,
      },
    },
    logs: {
      task: { LogDriver: { Name: 'local', Options: { 'max-size': '1m' } } },
    },
    'host-port': {
      service: {
        EndpointSpec: {
          Mode: 'dnsrr',
          Ports: [{ TargetPort: 53, Protocol: 'udp', PublishMode: 'host' }],
        },
      },
    },
    'host-network': { task: { Networks: [{ Target: 'host' }] } },
    overlay: { task: { Networks: [{ Target: 'back', Aliases: ['db'] }] } },
    'overlay-dns': { container: { DNSConfig }, task: { Networks: [{ Target: 'back' }] } },
  }
}
