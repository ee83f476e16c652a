import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.ProduceRequestData;
import org.apache.kafka.common.message.ProduceRequestData.*;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.record.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.serialization.StringSerializer;

/** Delivers a copy of a batch after its transaction has ended. The argument is the address of a single broker. */
public class LateBatch {
    static final String NAME = "late-batch-" + UUID.randomUUID();
    static final boolean WITHOUT_COPY = "1".equals(System.getenv("WITHOUT_COPY"));
    static final short VERSION = 9;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        try (var admin = Admin.create(config)) {
            admin.createTopics(List.of(new NewTopic(NAME, 1, (short) 1))).all().get();
            config.putAll(Map.of("transactional.id", NAME, "request.timeout.ms", 5000, "delivery.timeout.ms", 10_000));
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                producer.initTransactions();
                transact(producer, "first");
                TransactionDescription state;
                do {
                    state = admin.describeTransactions(List.of(NAME)).description(NAME).get();
                } while (state.state() != TransactionState.COMPLETE_COMMIT);
                if (!WITHOUT_COPY) sendCopy(arguments[0], state);
                transact(producer, "second");
                transact(producer, "third");
            }
        }
    }

    static void transact(Producer<String, String> producer, String value) throws InterruptedException {
        producer.beginTransaction();
        try {
            producer.send(new ProducerRecord<>(NAME, value)).get();
            producer.commitTransaction();
            System.out.println("the " + value + " transaction commits");
        } catch (ExecutionException error) {
            System.out.println("the " + value + " transaction fails: " + error.getCause().getClass().getSimpleName());
            producer.abortTransaction();
        }
    }

    /** Does what a network does that delivers the first attempt of a retried request late. */
    static void sendCopy(String address, TransactionDescription state) throws IOException {
        var batch = MemoryRecords.withTransactionalRecords(
                Compression.NONE, state.producerId(), (short) state.producerEpoch(), 0, new SimpleRecord("first".getBytes()));
        var data = new ProduceRequestData().setTransactionalId(NAME).setAcks((short) -1).setTimeoutMs(5000);
        var partition = new PartitionProduceData().setRecords(batch);
        data.topicData().add(new TopicProduceData().setName(NAME).setPartitionData(List.of(partition)));
        var header = new RequestHeader(ApiKeys.PRODUCE, VERSION, "network", 1);
        var request = new ProduceRequest(data, VERSION).serializeWithHeader(header);
        try (var socket = new Socket(address.split(":")[0], Integer.parseInt(address.split(":")[1]))) {
            var out = new DataOutputStream(socket.getOutputStream());
            out.writeInt(request.remaining());
            out.write(request.array(), 0, request.remaining());
            var in = new DataInputStream(socket.getInputStream());
            var response = AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header);
            System.out.println("the late copy gets " + response.errorCounts().keySet());
        }
    }
}
