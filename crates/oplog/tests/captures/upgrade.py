"""Captures the oplog of one replica set while its server is upgraded from 4.4 to 6.0, one step per line.

    python3 upgrade.py FOLDER 4.4.2=MONGOD 5.0.4=MONGOD 6.0.5=MONGOD 6.0.27=MONGOD > upgrade.jsonl

FOLDER is made anew for the data. Needs pymongo 4.10, the last that speaks to servers of 4.4 and of 6.0 alike.
"""
import base64, json, shutil, socket, subprocess, sys, time
from bson import json_util
from bson.codec_options import CodecOptions
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient

RAW = CodecOptions(document_class=RawBSONDocument)
# Release and feature compatibility version.
STAGES = [('4.4.2', '4.4'), ('5.0.4', '4.4'), ('5.0.4', '5.0'), ('6.0.5', '5.0'), ('6.0.5', '6.0'), ('6.0.27', '6.0')]
folder, programs = sys.argv[1], dict(argument.split('=', 1) for argument in sys.argv[2:])

def free_port():
    with socket.socket() as s:
        s.bind(('127.0.0.1', 0))
        return s.getsockname()[1]

def start(program, port):
    arguments = ['--bind_ip', '127.0.0.1', '--nounixsocket', '--port', str(port), '--dbpath', folder + '/data',
                 '--logpath', folder + '/log', '--logappend', '--replSet', 'rs0', '--wiredTigerCacheSizeGB', '0.25']
    process = subprocess.Popen([program] + arguments, stdout=subprocess.DEVNULL)
    client = MongoClient('127.0.0.1', port, directConnection=True, retryWrites=False, serverSelectionTimeoutMS=60000)
    return process, client

def wait_for_primary(client):
    while not client.admin.command('isMaster')['ismaster']:
        time.sleep(0.05)

def state(client):
    """The collections that are compared; of admin.system.version only what says the compatibility."""
    found = []
    for db in ['admin', 's']:
        for info in sorted(client[db].command('listCollections')['cursor']['firstBatch'], key=lambda c: c['name']):
            if db == 'admin' and info['name'] != 'system.version':
                continue
            documents = client[db].get_collection(info['name'], codec_options=RAW)
            indexes = client[db].command('listIndexes', info['name'])['cursor']['firstBatch']
            extended = lambda value: json.loads(json_util.dumps(value, json_options=json_util.CANONICAL_JSON_OPTIONS))
            found.append({
                'ns': db + '.' + info['name'], 'uuid': str(info['info']['uuid'].as_uuid()),
                'options': extended(info['options']), 'indexes': extended(indexes),
                'docs': [base64.b64encode(d.raw).decode() for d in documents.find().sort('$natural', 1)]})
    return found

class Story:
    def __init__(self, client):
        self.client, self.before, self.last = client, state(client), self.newest(client)

    def newest(self, client):
        return next(client.local['oplog.rs'].find().sort('$natural', -1).limit(1))['ts']

    def line(self, name, version):
        """What happened since the last line, without what the server writes for itself into other databases."""
        oplog = self.client.local.get_collection('oplog.rs', codec_options=RAW)
        entries = [e for e in oplog.find({'ts': {'$gt': self.last}})]
        self.last = entries[-1]['ts'] if entries else self.last
        kept = [e for e in entries if e['ns'].startswith('s.') or e['ns'] == 'admin.system.version']
        after = state(self.client)
        print(json.dumps({'name': name, 'version': version, 'databases': ['admin', 's'], 'pre': self.before,
                          'oplog': [base64.b64encode(e.raw).decode() for e in kept], 'post': after},
                         separators=(',', ':')))
        # The state before a later line is that after the one before.
        self.before = []

def begin(s):
    for name, most in [('ring', 3), ('quiet', 3), ('deleted', 5), ('grown', 3), ('lowered', 6)]:
        s.create_collection(name, capped=True, size=4096, max=most)
        s[name].insert_many([{'_id': n} for n in range(-5, 3)])
    for stage in range(len(STAGES)):
        s.create_collection(f'images{stage}', recordPreImages=True)
        s[f'images{stage}'].insert_one({'_id': 1})
    s.named.insert_one({'_id': 1})

shutil.rmtree(folder, ignore_errors=True)
subprocess.run(['mkdir', '-p', folder + '/data'], check=True)
port, process, running, story = free_port(), None, None, None
try:
    for stage, (version, compatibility) in enumerate(STAGES):
        name = f'{version} with {compatibility}'
        if version != running:
            if process:
                client.close(), process.terminate(), process.wait()
            process, client = start(programs[version], port)
            if not running:
                client.admin.command('replSetInitiate', {'_id': 'rs0', 'members': [{'_id': 0, 'host': f'127.0.0.1:{port}'}]})
            wait_for_primary(client)
            running = version
        s = client.s
        if story is None:
            story = Story(client)
            begin(s)
        story.client = client
        known = client.admin.command('getParameter', 1, featureCompatibilityVersion=1)['featureCompatibilityVersion']
        if known['version'] != compatibility:
            client.admin.command('setFeatureCompatibilityVersion', compatibility)
        if story.newest(client) != story.last:
            story.line(name, version)
        s.ring.insert_many([{'_id': stage * 10 + n} for n in range(3, 6)])
        # One that fell out comes again.
        s.ring.insert_one({'_id': -5 + stage})
        s.command('collMod', f'images{stage}', validationLevel='strict')
        # Which of the new fields comes first depends on the release.
        s.named.update_one({'_id': 1}, {'$set': {f'9{stage}': 1, f'10{stage}': 1}})
        if version >= '6':
            # From here on the oplog alone does not say which patch release runs; this does.
            s[f'images{stage}'].update_one({'_id': 1}, {'$set': {'a': 1}})
        story.line(name + ': inserts', version)
        # What capped collections allow from 6.0 on; documents may change their length only with compatibility 6.0.
        if (version, compatibility) == ('6.0.5', '5.0'):
            s.deleted.delete_many({'_id': {'$gte': 1}})
            story.line(name + ': deletes', version)
        if (version, compatibility) == ('6.0.5', '6.0'):
            s.grown.update_many({}, {'$set': {'long': 'x' * 1400}})
            s.command('collMod', 'lowered', cappedSize=4096, cappedMax=2)
            s.command('collMod', 'images0', changeStreamPreAndPostImages={'enabled': True})
            story.line(name + ': more than fits', version)
            s.lowered.insert_one({'_id': 100})
            story.line(name + ': an insert where more is than fits', version)
finally:
    if process:
        client.close(), process.terminate(), process.wait()
