import type { DialRequest, TaskDialer } from '../upstream/local-dialer.ts'
import type { TrafficStatsMap } from '../stats/traffic-stats.ts'
import type { DatagramStream } from './datagram-stream.ts'
import type { TunnelFlow } from './tunnel-flow.ts'

/** Answers an OPEN of a peer: joins its flow with the task, or says why not. */
export function offerFlow(
  flow: TunnelFlow,
  request: DialRequest,
  deps: { readonly dialer: TaskDialer; readonly traffic: TrafficStatsMap },
): void {
  deps.dialer.dialFlow(request, {
    onOpen: (task) => {
      const traffic = deps.traffic.of(request.task)
      pass(flow, task, () => {})
      // A task answers as it likes: what the tunnel has no room for is lost here.
      pass(task, flow, () => (traffic.dropped += 1))
      flow.accept()
    },
    onFailed: ({ kind }) => {
      if (kind === 'failed') flow.close()
      else flow.refuse()
    },
  })
}

function pass(from: DatagramStream, to: DatagramStream, onDropped: () => void): void {
  from.setHandler({
    onDatagram: (bytes) => {
      if (!to.send(bytes)) onDropped()
    },
    onClosed: () => to.close(),
  })
}
