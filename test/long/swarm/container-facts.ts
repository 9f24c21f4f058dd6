// Describes a task's container as the engine and the task see it, without what differs in every run.
import type { ContainerInspectInfo } from 'dockerode'
import type { SwarmEngine } from '#test/support/docker/swarm-engines.ts'

/** Prints lines of the form `FIELD=VALUE`. */
const probe = String.raw`
tr '\0' '\n' </proc/1/environ | sed 's/^/env /'
echo "command=$(tr '\0' ' ' </proc/1/cmdline) in $(readlink /proc/1/cwd)"
echo "hostname=$(hostname)"
echo "oom=$(cat /proc/1/oom_score_adj)"
echo "devices=$(ls /dev | xargs)"
echo "interfaces=$(cd /sys/class/net; grep -H . eth*/mtu | xargs)"
grep -E '^(Umask|Uid|Gid|Groups|Cap|NoNewPrivs|Seccomp)' /proc/1/status | sed 's/^/status /; s/:/=/'
sed 's/^/limit /; s/   */=/' /proc/1/limits
for file in hosts resolv.conf; do echo "$file=$(grep -v '^#' /etc/$file | xargs)"; done
awk '{ split($4, options, ","); print "mount " $2 "=" $3 " " options[1] ($4 ~ /noexec/ ? " noexec" : "") }' /proc/mounts
for file in $(find /files /run/secrets) /data/*; do echo "file $file=$(stat -c '%a %u:%g' $file) $(cat $file)"; done
cd /sys/fs/cgroup
grep -H . memory.max memory.low cpu.max pids.max memory/memory.*limit_in_bytes cpu/cpu.cfs* cpu/cpu.shares pids/pids.max | sed 's/^/cgroup /; s/:/=/'
cd /proc/sys/net
grep -H . core/somaxconn ipv4/ip_unprivileged_port_start ipv4/ping_group_range | sed 's/^/sysctl /; s/:/=/'
`

/** Lists the leaves of a JSON value by their paths. Go does not tell an empty value from an absent one. */
function leavesOf(value: unknown, path: string): [string, string][] {
  if (typeof value !== 'object' || value === null) {
    return value ? [[path, JSON.stringify(value)]] : []
  }
  return Object.entries(value).flatMap(([key, child]) => leavesOf(child, `${path}.${key}`))
}

/** Returns the facts of a running container by field. Ids and assigned addresses become placeholders. */
export async function containerFacts(
  engine: SwarmEngine,
  id: string,
): Promise<Map<string, string>> {
  const text = await engine.api.call('GET', `/containers/${id}/json`)
  const { Name, Config, HostConfig, NetworkSettings } = JSON.parse(text) as ContainerInspectInfo
  const placeholders = [
    ...['task', 'service', 'node'].map((kind) => [
      Config.Labels[`com.docker.swarm.${kind}.id`],
      kind,
    ]),
    ...Object.values(NetworkSettings.Networks).map(({ IPAddress }) => [IPAddress, 'address']),
    [id.slice(0, 12), 'container'],
  ]
  const normalize = (fact: string): string =>
    placeholders.reduce(
      (all, [value, name]) => (value ? all.replaceAll(value, `<${name}>`) : all),
      fact,
    )
  const Mounts = Object.fromEntries((HostConfig.Mounts ?? []).map((it) => [it.Target, it]))
  const inside = (await engine.docker('exec', id, 'sh', '-c', probe)).split('\n')
  const facts = [
    ['Name', Name],
    // The probe has the environment, by name.
    ...leavesOf(
      { ...Config, Env: null, ExposedPorts: Object.keys(Config.ExposedPorts ?? {}) },
      'Config',
    ),
    ...leavesOf(
      {
        ...HostConfig,
        Mounts,
        SecurityOpt: (HostConfig.SecurityOpt as string[] | null)?.toSorted(),
      },
      'HostConfig',
    ),
    ...inside.map((line) => line.split(/=(.*)/)),
  ]
  return new Map(facts.map(([field = '', value = '']) => [normalize(field), normalize(value)]))
}
