"""A Lightning project whose parts Hydra creates from configs/, with the usual callbacks and a logger."""

import hydra
import lightning
import torch
import torchmetrics
from omegaconf import OmegaConf
from step_times import report


class Data(lightning.LightningDataModule):
    def __init__(self, samples, features, classes, batch_size):
        super().__init__()
        self.save_hyperparameters(logger=False)
        inputs = torch.randn(samples, features)
        rows = torch.utils.data.TensorDataset(inputs, inputs[:, :classes].argmax(1))
        self.training, self.validation = torch.utils.data.random_split(rows, [0.9, 0.1])

    def train_dataloader(self):
        return torch.utils.data.DataLoader(self.training, self.hparams.batch_size, shuffle=True)

    def val_dataloader(self):
        return torch.utils.data.DataLoader(self.validation, self.hparams.batch_size)


class Classifier(lightning.LightningModule):
    def __init__(self, network, optimizer, scheduler, classes):
        super().__init__()
        self.save_hyperparameters(logger=False, ignore=["network"])
        self.network = network
        self.accuracy = torchmetrics.Accuracy(task="multiclass", num_classes=classes)

    def training_step(self, batch):
        loss = torch.nn.functional.cross_entropy(self.network(batch[0]), batch[1])
        self.log("loss", loss, on_epoch=True)
        if self.global_step % 20 == 0:
            report(self.global_step // 20, loss.item())
        return loss

    def validation_step(self, batch):
        self.accuracy(self.network(batch[0]), batch[1])
        self.log("accuracy", self.accuracy)

    def configure_optimizers(self):
        optimizer = self.hparams.optimizer(self.parameters())
        return [optimizer], [self.hparams.scheduler(optimizer)]


@hydra.main(version_base="1.3", config_path="configs", config_name="train")
def main(config):
    lightning.seed_everything(0)
    torch.set_num_threads(1)
    data, model = hydra.utils.instantiate(config.data), hydra.utils.instantiate(config.model)
    callbacks = [hydra.utils.instantiate(each) for each in config.callbacks.values()]
    trainer = hydra.utils.instantiate(config.trainer, callbacks=callbacks, _convert_="partial")
    trainer.logger.log_hyperparams(OmegaConf.to_container(config, resolve=True))
    trainer.fit(model, datamodule=data)


if __name__ == "__main__":
    main()
