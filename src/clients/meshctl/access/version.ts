import { productVersion } from '#platform/runtime/paths.ts'
import { formatTable } from '../output/format.ts'
import { printObjects } from '../output/listing.ts'
import type { Session } from '../session.ts'

/** `version`. As in Docker, the client's part is printed even if the daemon cannot be reached. */
export async function showVersion(
  { io, client }: Session,
  { format }: { readonly format?: string },
): Promise<void> {
  const Client = {
    Version: productVersion,
    Os: process.platform,
    Arch: process.arch === 'x64' ? 'amd64' : process.arch,
  }
  if (format === undefined)
    io.out(
      `Client:\n${section([
        ['Version', Client.Version],
        ['OS/Arch', `${Client.Os}/${Client.Arch}`],
      ])}`,
    )
  const server = await client.version().catch((error: unknown) => {
    if (format !== undefined && !format.includes('.Server'))
      printObjects(io, [{ Client, Server: null }], { format })
    throw error
  })
  const versionOf = (name: string) => server.Components.find(({ Name }) => Name === name)?.Version
  const Server = { ...server, Version: versionOf('meshd') ?? 'not meshd' }
  if (format !== undefined) return printObjects(io, [{ Client, Server }], { format })
  io.out(
    `\nServer:\n${section([
      ['Version', Server.Version],
      ['API version', `${server.ApiVersion} (minimum version ${server.MinAPIVersion})`],
      ['OS/Arch', `${server.Os}/${server.Arch}`],
      ['Docker Engine', versionOf('Engine') ?? 'none'],
    ])}`,
  )
}

const section = (rows: readonly (readonly [string, string])[]): string =>
  formatTable(rows.map(([name, value]) => [` ${name}:`, value]))
