// The ways to a stand-alone container that bypass the edge, for `meshctl access`. Pure.
import type { ContainerInfo } from 'dockerode'
import { maxAccessItems, type ContainerAccess } from '#model/edge/container-record.ts'
import { ignoreBypassLabel, readLabel } from '#model/labels/service-labels.ts'

/**
 * Returns the published ports, the networks and the label `mesh.ignore-bypass` of a container.
 *
 * @param owner - The container whose network stack it uses, which is usually itself.
 */
export function containerAccessOf(container: ContainerInfo, owner: ContainerInfo): ContainerAccess {
  // The engine lists a port once for each address family, in an order that changes.
  const ports = new Map<string, ContainerAccess['published'][number]>()
  for (const { Type: protocol, PrivatePort, PublicPort, IP = '' } of owner.Ports ?? []) {
    if (!PublicPort || (protocol !== 'tcp' && protocol !== 'udp')) continue
    const address = IP === '0.0.0.0' || IP === '::' ? '' : IP
    const key = [protocol, String(PrivatePort).padStart(5), PublicPort, address].join()
    ports.set(key, { protocol, targetPort: PrivatePort, publishedPort: PublicPort, address })
  }

  const published = [...ports.keys()].sort().flatMap((key) => ports.get(key) ?? [])
  return {
    published: published.slice(0, maxAccessItems),
    networks: Object.keys(owner.NetworkSettings?.Networks ?? {}).slice(0, maxAccessItems),
    openWays: (readLabel(container.Labels, ignoreBypassLabel) ?? []).slice(0, maxAccessItems),
  }
}
