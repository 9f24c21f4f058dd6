// All services, grouped by stack.
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import { countOf } from '../logic/format.ts'
import { bySeverity, isProblem } from '../logic/health.ts'
import { unhealthySearch } from '../logic/location.ts'
import { useSearch } from '../search.ts'
import { currentHealthOf, services } from '../store.ts'
import { Empty, PageHeader, Panel, ShowMore } from './elements.tsx'
import { ImagePanel } from './image-panel.tsx'
import { NoServices, ServiceTable, StatsNotice, useRouting } from './service-table.tsx'

const stacksPerPage = 20

function findServices(search: string): ServiceSummary[] {
  if (search === unhealthySearch) {
    return services.value
      .filter((service) => isProblem(currentHealthOf(service)))
      .sort((a, b) => bySeverity(currentHealthOf(a), currentHealthOf(b)))
  }
  return services.value.filter(({ Name, Image, Stack = '' }) =>
    `${Name} ${Image} ${Stack}`.toLowerCase().includes(search),
  )
}

export function ServicesPage(): JSX.Element {
  const routing = useRouting()
  const [filter, setFilter] = useSearch('services')
  const [limit, setLimit] = useState(stacksPerPage)

  const all = services.value
  const matching = findServices(filter.trim().toLowerCase())
  const stacks = [...Map.groupBy(matching, ({ Stack }) => Stack)].sort(
    ([a], [b]) => Number(a === undefined) - Number(b === undefined),
  )
  const stackCount = new Set(all.flatMap(({ Stack }) => Stack ?? [])).size

  return (
    <>
      <PageHeader
        title="Stacks and services"
        note={`${countOf(stackCount, 'stack')} · ${countOf(all.length, 'service')}`}
      >
        <input
          type="search"
          aria-label="Filter services"
          placeholder="Name or image"
          value={filter}
          onInput={({ currentTarget }) => setFilter(currentTarget.value)}
        />
      </PageHeader>
      <StatsNotice />
      {all.length === 0 && <NoServices />}
      {all.length > 0 && matching.length === 0 && (
        <Empty title="No service matches">Try a part of a name, a stack or an image.</Empty>
      )}
      {stacks.slice(0, limit).map(([stack = 'Not in a stack', members]) => (
        <Panel key={stack} title={stack} aside={countOf(members.length, 'service')}>
          <ServiceTable label={`Services: ${stack}`} services={members} routing={routing} />
        </Panel>
      ))}
      <ShowMore remaining={stacks.length - limit} onClick={() => setLimit(limit + stacksPerPage)} />
      <ImagePanel />
    </>
  )
}
