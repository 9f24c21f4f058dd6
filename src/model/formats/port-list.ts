/**
 * A set of port numbers as text, such as `80,443,10000-10699`. Its length depends on the number of
 * ranges, not of ports, so it fits into gossiped records.
 */
export type PortList = string

/** The maximum number of ports that one service can publish. The catalog holds a claim for each. */
export const maxPortsPerService = 4000

/** Sorts the ports, drops duplicates and joins consecutive ones into ranges. */
export function formatPortList(ports: Iterable<number>): PortList {
  const ranges: [first: number, last: number][] = []
  for (const port of [...new Set(ports)].sort((left, right) => left - right)) {
    const range = ranges.at(-1)
    if (range?.[1] === port - 1) range[1] = port
    else ranges.push([port, port])
  }
  return ranges.map(([first, last]) => (first === last ? first : `${first}-${last}`)).join(',')
}

/** @returns The ports, or null if the text is malformed or names more than `maxPortsPerService`. */
export function parsePortList(list: PortList): number[] | null {
  if (list === '') return []

  const ports: number[] = []
  for (const range of list.split(',')) {
    const match = /^([1-9]\d{0,4})(?:-([1-9]\d{0,4}))?$/.exec(range)
    if (match === null) return null
    const first = Number(match[1])
    const last = Number(match[2] ?? match[1])
    if (last < first || last > 65_535) return null
    if (ports.length + last - first >= maxPortsPerService) return null
    for (let port = first; port <= last; port++) ports.push(port)
  }
  return ports
}

/** A port is part of a range if this many ports within that distance of it are listed too. */
const rangeNeighbors = 3

/** Whether `port` is part of a range within `ports`, such as the data ports of passive FTP. */
export function isInPortRange(port: number, ports: ReadonlySet<number>): boolean {
  let neighbors = 0
  for (let near = port - rangeNeighbors; near <= port + rangeNeighbors; near++) {
    if (near !== port && ports.has(near)) neighbors++
  }
  return neighbors >= rangeNeighbors
}

const maxShownLength = 60

/** Cuts a long port list for a message. */
export const shortenPortList = (list: string): string =>
  list.length <= maxShownLength ? list : `${list.slice(0, list.lastIndexOf(',', maxShownLength))},…`
