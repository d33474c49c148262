// Holds a watch and a lease with Node's etcd3. libraries.py describes the input and output.
const { Etcd3 } = require('etcd3');

const client = new Etcd3({ hosts: process.argv[2] });

client.watch().key('key').create().then(watcher => {
  watcher.on('put', kv => console.log(`event ${kv.version}`));
  watcher.on('disconnected', error => console.error(`watch disconnected: ${error}`));
  watcher.on('error', error => console.error(`watch: ${error}`));
});

process.stdin.once('data', ttl => {
  const lease = client.lease(Number(ttl));
  lease.on('keepaliveSucceeded', answer => console.log(`renewed ${answer.TTL}`));
  lease.on('lost', error => console.error(`lease: ${error}`));
});
