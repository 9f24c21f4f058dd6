// The memory that a proxy holds for browsers that have loaded something, and keep their connections open.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import type { ConnectionOptions } from 'node:tls'
import pMap from 'p-map'
import { sleep } from '#test/support/daemon.ts'
import { hybridKeyShare, smallRequest, type TrafficClient } from './traffic-client.ts'
import { restartProxy, type TrafficWorkload } from './workloads.ts'

interface BrowserConnection {
  readonly destroyed: boolean
  destroy(): void
}

/** Opens one connection and uses it. */
type Browse = (client: TrafficClient, options: ConnectionOptions) => Promise<BrowserConnection>

/** HAProxy reserves two descriptors for each, and a usual limit is 20,000. */
const connectionCount = 9000
/** The clients have this many addresses, so that none exceeds its share of a node. */
const sourceCount = 250

/** One request over HTTP/1.1. */
export const oneRequest: Browse = async (client, options) => {
  const socket = client.dial('www', options).on('error', () => {})
  await client.getSmall(socket)
  return socket
}

/** One request over HTTP/2, and then nine at once. */
export const pageView: Browse = async (client, options) => {
  const session = await client.openSession('www', options)
  await client.fetch(session, smallRequest)
  await Promise.all(Array.from({ length: 9 }, () => client.fetch(session, smallRequest)))
  return session
}

export const idleBrowsers = (browse: Browse): TrafficWorkload => ({
  unit: 'kB per connection',
  maxRounds: 1,
  reset: restartProxy,
  async measure(client) {
    const count = client.scaled(connectionCount)
    const beforeBytes = anonymousBytesOf(client)
    const connections: BrowserConnection[] = []
    const open = async (at: number): Promise<void> => {
      const options = { ...hybridKeyShare, localAddress: `127.1.0.${1 + (at % sourceCount)}` }
      connections.push(await browse(client, options))
    }

    try {
      await pMap(Array(count).keys(), open, { concurrency: 16 })
      await sleep(1000)
      assert.ok(!connections.some(({ destroyed }) => destroyed), 'the proxy closed a connection')
      return { value: (anonymousBytesOf(client) - beforeBytes) / count / 1000 }
    } finally {
      for (const connection of connections) connection.destroy()
    }
  },
})

const anonymousBytesOf = ({ proxy }: TrafficClient): number =>
  proxy.dataPlanePids().reduce((sum, pid) => {
    const status = readFileSync(`/proc/${pid}/status`, 'utf8')
    return sum + 1024 * Number(/^RssAnon:\s*(\d+)/m.exec(status)?.[1])
  }, 0)
