// `info` and `version`.
import { productVersion } from '#platform/runtime/paths.ts'
import type { ApiInfo } from '#model/responses/system.ts'
import { humanBytes } from '#model/formats/units.ts'
import { formatTable } from '../output/format.ts'
import { printObjects } from '../output/listing.ts'
import type { Session } from '../session/session.ts'

export async function showInfo(
  session: Session,
  flags: { readonly format?: string },
): Promise<void> {
  const info = await session.client.call('GET /info')
  if (flags.format !== undefined) return printObjects(session.io, [info], { format: flags.format })
  session.io.out(prettyInfo(info))
}

function prettyInfo(info: ApiInfo): string {
  const { Swarm: swarm, Mesh: mesh } = info
  const membership = [
    ` Is Manager: ${swarm.ControlAvailable}`,
    ...(swarm.Cluster === undefined ? [] : [` ClusterID: ${swarm.Cluster.ID}`]),
    ` Managers: ${swarm.Managers}`,
    ` Nodes: ${swarm.Nodes}`,
    ` Leader: ${mesh?.Leader ?? 'none known'}`,
    ` Node Address: ${swarm.NodeAddr}`,
    ' Manager Addresses:',
    ...swarm.RemoteManagers.map(({ Addr }) => `  ${Addr}`),
  ]
  const lines = [
    `Name: ${info.Name}`,
    `Node ID: ${swarm.NodeID}`,
    `Server Version: ${mesh?.Version ?? info.ServerVersion}`,
    `Runtime: ${mesh?.Runtime ?? ''}`,
    `Tasks: ${mesh?.Tasks ?? 0} (${mesh?.TasksRunning ?? 0} running)`,
    `Operating System: ${info.OperatingSystem}`,
    `Architecture: ${info.Architecture}`,
    `CPUs: ${info.NCPU}`,
    `Total Memory: ${humanBytes(info.MemTotal)}`,
    `Swarm: ${swarm.LocalNodeState}`,
    ...(swarm.LocalNodeState === 'active' ? membership : []),
  ]
  return `${lines.join('\n')}\n`
}

/**
 * `version`: prints the versions of meshctl and the daemon. As in Docker, the client's part is
 * printed even if the daemon cannot be reached.
 */
export async function showVersion(
  { io, client }: Session,
  { format }: { readonly format?: string },
): Promise<void> {
  const Client = {
    Version: productVersion,
    Os: process.platform,
    Arch: process.arch === 'x64' ? 'amd64' : process.arch,
  }
  if (format === undefined) {
    io.out(section('Client', { Version: Client.Version, 'OS/Arch': `${Client.Os}/${Client.Arch}` }))
  }

  const server = await client.call('GET /version').catch((error: unknown) => {
    if (format !== undefined && !format.includes('.Server')) {
      printObjects(io, [{ Client, Server: null }], { format })
    }
    throw error
  })
  const versionOf = (name: string) => server.Components.find(({ Name }) => Name === name)?.Version
  const Server = { ...server, Version: versionOf('meshd') ?? 'not meshd' }
  if (format !== undefined) return printObjects(io, [{ Client, Server }], { format })

  const fields = {
    Version: Server.Version,
    'API version': `${server.ApiVersion} (minimum version ${server.MinAPIVersion})`,
    'OS/Arch': `${server.Os}/${server.Arch}`,
    'Docker Engine': versionOf('Engine') ?? 'none',
  }
  io.out(`\n${section('Server', fields)}`)
}

const section = (title: string, fields: Readonly<Record<string, string>>): string =>
  `${title}:\n${formatTable(Object.entries(fields).map(([name, value]) => [` ${name}:`, value]))}`
