// `GET /SERVICE` adds one to a counter in that service, and returns the sum.

import { Store } from 'fermyon:spin/key-value@2.0.0';
import { Connection as Postgres } from 'fermyon:spin/postgres@2.0.0';
import { Connection as Redis } from 'fermyon:spin/redis@2.0.0';
import { Connection as Sqlite } from 'fermyon:spin/sqlite@2.0.0';
import { get as variable } from 'fermyon:spin/variables@2.0.0';

function count(database, query) {
  database.execute('CREATE TABLE IF NOT EXISTS notes (text TEXT)', []);
  database.execute("INSERT INTO notes VALUES ('hello')", []);
  return query('SELECT count(*) FROM notes');
}

const services = {
  'key-value'() {
    const store = Store.open('default');
    const sum = Number(new TextDecoder().decode(store.get('notes'))) + 1;
    store.set('notes', new TextEncoder().encode(String(sum)));
    return sum;
  },
  sqlite() {
    const database = Sqlite.open('default');
    return count(database, (statement) => database.execute(statement, []).rows[0].values[0].val);
  },
  postgres() {
    const database = Postgres.open(variable('postgres'));
    return count(database, (statement) => database.query(statement, []).rows[0][0].val);
  },
  redis: () => Redis.open(variable('redis')).incr('notes'),
};

addEventListener('fetch', (event) => {
  try {
    event.respondWith(new Response(String(services[new URL(event.request.url).pathname.slice(1)]())));
  } catch (error) {
    event.respondWith(new Response(JSON.stringify(error.payload ?? String(error)), { status: 500 }));
  }
});
